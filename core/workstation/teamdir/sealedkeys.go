package teamdir

import (
	"bytes"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
)

// maxSealedKey limits the size of a file in keys/.
//
// Each file holds one of the team's private keys, encrypted for one workstation, and is named KEY-WORKSTATION-DIGEST.
// It needs no signature, because the signed member list contains the matching public key. Removing a member creates a
// new key, and the old keys are kept to decrypt old output.

const maxSealedKey = 4 << 10 // bytes

// ageKeyTag returns the short hash that represents a public age key in file names.
func ageKeyTag(public string) string { return sha256Hex([]byte(public))[:12] }

// sealedKeyFiles returns the files in keys/, grouped by the KEY-WORKSTATION prefix of their names.
func sealedKeyFiles(dir string) map[string][]string {
	files := map[string][]string{}
	found, _ := listFileNames(dir, KeysDir) // on an error the keys count as missing, and fleet reports that
	for _, name := range found {
		if stem, _, found := strings.CutLast(name, "-"); found {
			files[stem] = append(files[stem], filepath.Join(KeysDir, name))
		}
	}
	return files
}

func (r *dirReader) recordUnsealedWorkstations() {
	v := &r.nextState.View
	sealed := sealedKeyFiles(r.dir)
	for _, computer := range v.WorkstationAgeKeys() {
		if len(sealed[ageKeyTag(v.Chain.TeamPublicKey)+"-"+ageKeyTag(computer)]) == 0 {
			v.Chain.UnsealedWorkstations = append(v.Chain.UnsealedWorkstations, computer)
		}
	}
}

// OpenTeamKeys decrypts the team's private keys that the directory holds for this workstation, and appends the new ones
// to "known". "a" must come from ReadAndVerify, and the team must have a chain.
func (a *AcceptedState) OpenTeamKeys(computer *depot.AgeKey, known []*depot.AgeKey) []*depot.AgeKey {
	sealed := sealedKeyFiles(a.View.Dir)
	for _, list := range a.Chain.listsInForce.Lists() {
		for _, name := range sealed[ageKeyTag(list.TeamAgeKey)+"-"+ageKeyTag(computer.PublicKey())] {
			if slices.ContainsFunc(known, func(k *depot.AgeKey) bool { return k.PublicKey() == list.TeamAgeKey }) {
				break
			}
			if private := openKeyFile(a.View.Dir, name, computer); private != nil && private.PublicKey() == list.TeamAgeKey {
				known = append(known, private)
			}
		}
	}

	return known
}

// openKeyFile decrypts a file in keys/ with a workstation's key. It returns nil on any failure.
func openKeyFile(dir, name string, computer *depot.AgeKey) *depot.AgeKey {
	f, err := readNormalizedFile(dir, name, maxSealedKey)
	if err != nil {
		return nil
	}
	return openSealedKey(f, computer)
}

func openSealedKey(f []byte, computer *depot.AgeKey) *depot.AgeKey {
	r, err := age.Decrypt(armor.NewReader(bytes.NewReader(f)), computer)
	if err != nil {
		return nil
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil
	}
	private, _ := depot.ParseAgeKey(secret.FromString(string(text)))
	return private
}

// ShareTeamKeys encrypts the writer's copies of the team's private keys for each member workstation that does not have them yet,
// and returns the number of files written. With "again", it writes them for every workstation, in case the existing
// files are damaged.
func (w Writer) ShareTeamKeys(again bool) (int, error) {
	return w.dirWriter().writeSealedKeyFiles(w.TeamKeys, w.Accepted.View.WorkstationAgeKeys(), again)
}

// listKeys holds the private keys generated for a new member list. directoryKey encrypts the team's files in the depot,
// and is nil if the team uses git.
type listKeys struct{ teamKey, directoryKey *depot.AgeKey }

// generateListKeys generates new age keys for a member list. It puts the public keys in the list, and returns the private
// keys.
func generateListKeys(list *teamlist.List) (keys listKeys, err error) {
	if keys.teamKey, err = depot.NewAgeKey(); err != nil {
		return keys, err
	}

	list.TeamAgeKey = keys.teamKey.PublicKey()
	list.DirectoryAgeKey = ""
	if list.DirectoryCarrier != teamlist.CarrierDepot {
		return keys, nil
	}

	if keys.directoryKey, err = depot.NewAgeKey(); err != nil {
		return keys, err
	}

	list.DirectoryAgeKey = keys.directoryKey.PublicKey()
	return keys, nil
}

// writeSealedListKeys writes the new private keys to keys/. It encrypts the team's key for each workstation, and the directory's
// key for the team's key.
func (w dirWriter) writeSealedListKeys(keys listKeys, computers []string) (err error) {
	if keys.teamKey != nil {
		_, err = w.writeSealedKeyFiles([]*depot.AgeKey{keys.teamKey}, computers, false)
	}
	if keys.directoryKey != nil && err == nil {
		_, err = w.writeSealedKeyFiles([]*depot.AgeKey{keys.directoryKey}, []string{keys.teamKey.PublicKey()}, false)
	}
	return err
}

func (w dirWriter) writeSealedKeyFiles(teamKeys []*depot.AgeKey, computers []string, again bool) (written int, err error) {
	sealed := sealedKeyFiles(w.dir)
	for _, private := range teamKeys {
		for _, computer := range slices.Compact(slices.Sorted(slices.Values(computers))) {
			prefix := ageKeyTag(private.PublicKey()) + "-" + ageKeyTag(computer)
			if len(sealed[prefix]) > 0 && !again {
				continue
			}

			f, err := sealKey(private, computer)
			if err == nil {
				err = w.write(filepath.Join(KeysDir, nameWithDigest(prefix, f)), f)
			}
			if err != nil {
				return written, err
			}
			written++
		}
	}

	return written, nil
}

func sealKey(private *depot.AgeKey, computer string) (teamlist.SignedFile, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	recipient, err := age.ParseX25519Recipient(computer)
	if err != nil {
		return nil, err
	}

	var text bytes.Buffer
	armored := armor.NewWriter(&text)
	w, err := age.Encrypt(armored, recipient)
	if err != nil {
		return nil, err
	}

	if _, err := io.WriteString(w, private.Secret().Reveal()); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}

	err = armored.Close()
	return text.Bytes(), err
}
