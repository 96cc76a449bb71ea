package signers

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/statebackup"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// AddOrUpdate gives each of the keys exactly the rights that it names, whatever rights the key had. It returns the keys that
// are new or have other rights than before. It changes nothing if one of the keys was removed, or was given other
// rights, at the number or later.
func AddOrUpdate(data string, keys []wire.Signer, number ChangeNumber) (changed []wire.Signer, err error) {
	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()

	if err := checkNotRemovedSince(data, keys, number); err != nil {
		return nil, err
	}

	all, err := List(data)
	if err != nil {
		return nil, err
	}

	var superseded []string
	for _, s := range keys {
		i := slices.IndexFunc(all, func(have wire.Signer) bool { return have.Fingerprint == s.Fingerprint })
		// A narrowed key counts even if it is new, because an older order that gives it all rights may be on its way.
		changesRights := i >= 0 && !all[i].SameRights(s)
		if s.Kind() != wire.SignerFull || changesRights {
			superseded = append(superseded, s.Fingerprint)
		}

		switch {
		case i < 0:
			all = append(all, s)
			changed = append(changed, s)
		case !all[i].SameRights(s):
			all[i] = s
			changed = append(changed, s)
		}
	}

	if len(superseded) > 0 {
		if err := recordRemovalNumber(data, superseded, number.justBefore()); err != nil {
			return nil, err
		}
	}

	if err := storeKeys(data, all); err != nil {
		return nil, err
	}

	return changed, nil
}

// ReplaceAll makes the keys the machine's only signers, even if its files are damaged. It returns the other keys that the
// machine accepted, as far as it can read them.
func ReplaceAll(data string, keys []wire.Signer) (dropped []wire.Signer, err error) {
	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()

	for _, l := range signersFiles {
		have, _ := l.read(data)
		for _, s := range have {
			if !hasKey(keys, s.Fingerprint) && !hasKey(dropped, s.Fingerprint) {
				dropped = append(dropped, s)
			}
		}
	}

	if err := storeKeys(data, keys); err != nil {
		return dropped, err
	}

	for _, l := range signersFiles { // a list that is lost and has no keys to get is not written
		err = errors.Join(err, statebackup.DeleteCopy(filepath.Join(data, l.name)))
	}

	return dropped, err
}

// storeKeys puts each key into the file of its kind. It writes the file with the widest rights last, so that a full disk
// cannot take the rights from a key that is being narrowed. The caller holds the lock.
func storeKeys(data string, keys []wire.Signer) error {
	texts := map[signersFile][]byte{}
	for _, l := range signersFiles {
		want := signerfile.OfKind(keys, l.kind)
		have, err := l.read(data)
		same := func(a, b wire.Signer) bool {
			return a.PublicKey == b.PublicKey && a.Comment == b.Comment && a.SameRights(b)
		}
		if err == nil && slices.EqualFunc(have, want, same) {
			continue
		}
		if texts[l], err = l.format(want); err != nil {
			return err
		}
	}

	for _, l := range slices.Backward(signersFiles) {
		text, differs := texts[l]
		if !differs {
			continue
		}
		if err := l.write(data, text); err != nil {
			return err
		}
	}

	return nil
}

// Remove deletes the keys with these fingerprints, of all kinds. It returns the fingerprints that it did not find. A
// file that it cannot read or write causes an error, but does not keep the keys in the other files.
func Remove(data string, fingerprints []string, number ChangeNumber) (missing []string, err error) {
	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()

	for _, f := range fingerprints {
		missing = append(missing, strings.TrimSuffix(f, "=")) // some programs print a fingerprint with padding
	}

	fingerprints = slices.Clone(missing)
	failures := []error{recordRemovalNumber(data, fingerprints, number)} // the keys go even without the record
	for _, l := range signersFiles {
		have, err := l.remove(data, fingerprints)
		failures = append(failures, err)
		missing = slices.DeleteFunc(missing, func(f string) bool { return hasKey(have, f) })
	}

	if err := errors.Join(failures...); err != nil {
		return nil, err
	}

	return missing, nil
}

// remove deletes keys from one file, and returns the keys that the file had before.
func (f signersFile) remove(data string, fingerprints []string) ([]wire.Signer, error) {
	have, err := f.read(data)
	if err != nil {
		return nil, err
	}

	keep := slices.DeleteFunc(slices.Clone(have), func(s wire.Signer) bool { return slices.Contains(fingerprints, s.Fingerprint) })
	if len(keep) == len(have) {
		return have, nil
	}

	text, err := f.format(keep)
	if err != nil {
		return nil, err
	}

	return have, f.write(data, text)
}

func hasKey(keys []wire.Signer, fingerprint string) bool {
	_, found := signerfile.Find(keys, fingerprint)
	return found
}
