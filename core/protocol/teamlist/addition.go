package teamlist

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/wire"
)

// Values of Addition.Kind.
const (
	KindKey      = "key"      // a further SSH key of the signer's member
	KindComputer = "computer" // the age key of one of that member's computers
)

// maxAddedKeys is how many added keys count for one member. The earliest ones do.
const maxAddedKeys = 32

// Addition is what a member adds without an administrator.
type Addition struct {
	Kind   string    `json:"kind"`
	List   Digest    `json:"list"`   // the list that was in force; this binds it to the team
	Signer string    `json:"signer"` // a fingerprint; the digest covers it
	At     time.Time `json:"at"`     // it only orders additions
	Key    string    `json:"key"`
}

// SignAddition signs an addition under a list.
func SignAddition(kind, added string, under Digest, key SigningKey) (File, error) {
	signer, err := fingerprintOf(key)
	if err != nil {
		return nil, err
	}
	a := Addition{Kind: kind, List: under, Signer: signer, At: time.Now().UTC(), Key: added}
	if err := a.check(); err != nil {
		return nil, err
	}
	return signJSON(a, key)
}

func (a *Addition) check() error {
	switch a.Kind {
	case KindKey:
		_, err := ParseKey(a.Key)
		return err
	case KindComputer:
		//lint:ignore SA1019 released programs accept only X25519 keys
		if _, err := age.ParseX25519Recipient(a.Key); err != nil {
			return errors.New("a workstation's key is not a valid age key")
		}
		return nil
	}

	return fmt.Errorf("it has the unexpected kind %.64q", a.Kind)
}

// AcceptedAddition is an addition that counts.
type AcceptedAddition struct {
	Addition
	File File // nil for one of List.Additions
}

// ErrAdditionRevoked means that an addition was valid once, and that a removal or a limit has ended it.
var ErrAdditionRevoked = errors.New("its signer or its key was removed")

// additionFilter judges files under one list (invariant 3).
type additionFilter struct {
	first           *SignedList
	history         History // of the list in force
	keys            []Key
	accepted        []AcceptedAddition
	invalidatedKeys []string
}

// applyFiles applies the files that count, and returns an error or nil for each file. It goes through the keys that count,
// so the result does not depend on the order of the files, and it parses no file from an unknown key.
func (a *additionFilter) applyFiles(files []File) []error {
	failures := make([]error, len(files))
	bySigner := map[string][]int{}
	seen := map[Digest]bool{}

	for i, f := range files {
		signer, err := f.Signer()
		switch {
		case err != nil:
			failures[i] = err
			continue
		case a.wasRemoved(signer, 0):
			failures[i] = ErrAdditionRevoked
		default:
			failures[i] = fmt.Errorf("its signer %s is not allowed to add keys", signer)
		}
		bySigner[signer] = append(bySigner[signer], i)
	}

	for next := 0; next < len(a.keys); next++ {
		signer := a.keys[next]
		for _, taken := range a.first.Additions {
			taken.List = a.first.Digest
			if taken.Signer == signer.Fingerprint {
				_ = a.apply(AcceptedAddition{Addition: taken}, signer) // a removal may have ended it
			}
		}

		parsed := map[int]Addition{}
		for _, i := range bySigner[signer.Fingerprint] {
			parsed[i], failures[i] = parse[Addition](files[i])
		}

		byTime := func(i, j int) int {
			return cmp.Or(parsed[i].At.Compare(parsed[j].At), cmp.Compare(parsed[i].Key, parsed[j].Key))
		}

		for _, i := range slices.SortedFunc(slices.Values(bySigner[signer.Fingerprint]), byTime) {
			if digest := files[i].Digest(); failures[i] == nil && !seen[digest] {
				failures[i] = a.apply(AcceptedAddition{parsed[i], files[i]}, signer)
				seen[digest] = failures[i] == nil
			}
		}
	}

	return failures
}

// wasRemoved reports whether a list after the one with this number has removed the key, even if the key has returned.
func (a *additionFilter) wasRemoved(fingerprint string, after int64) bool {
	return a.history.RemovedInList[fingerprint] > after
}

func (a *additionFilter) apply(added AcceptedAddition, signer Key) error {
	if err := added.check(); err != nil {
		return err
	}

	under, known := a.history.Lists[added.List]
	switch {
	case added.Signer != signer.Fingerprint:
		return errors.New("it was not signed by the signer that it specifies")
	case !known:
		return errors.New("it was signed under a member list that is not in effect")
	case a.wasRemoved(signer.Fingerprint, under.Number):
		return ErrAdditionRevoked
	case signer.Kind() != wire.SignerFull:
		if key, err := ParseKey(added.Key); err == nil && len(a.invalidatedKeys) < maxAdditions {
			a.invalidatedKeys = append(a.invalidatedKeys, key.Fingerprint)
		}
		return ErrAdditionRevoked // the signer may have had all rights when it signed
	case added.Kind == KindComputer:
		a.accepted = append(a.accepted, added)
		return nil
	}

	key, _ := ParseKey(added.Key) // check has parsed it
	if _, known := FindKey(a.keys, key.Fingerprint); known || a.wasRemoved(key.Fingerprint, 0) {
		return ErrAdditionRevoked // the list decides about this key now
	}

	count := 0
	for _, k := range a.keys {
		if k.AddedWith != "" && k.Comment == signer.Comment {
			count++
		}
	}

	if count >= maxAddedKeys {
		return fmt.Errorf("%s has too many added keys (limit %d)", signer.Comment, maxAddedKeys)
	}

	rights := wire.Signer{Fingerprint: key.Fingerprint, Key: key.Key, Comment: signer.Comment}
	a.keys = append(a.keys, Key{Signer: rights, AddedWith: signer.Fingerprint})
	a.accepted = append(a.accepted, added)
	return nil
}
