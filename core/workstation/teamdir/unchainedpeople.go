package teamdir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"filippo.io/age"
)

// maxComputers limits how many of a user's workstations can decrypt the team's output. If there are more, the most
// recently added ones are used.
const maxComputers = 16

func personFileName(name string) string { return filepath.Join(PeopleDir, name) }

// readPeople fills in View.People with the members and the keys and workstations that they validly added.
func (r *dirReader) readPeople() {
	v := &r.nextState.View
	for _, m := range v.MemberList.Members {
		person := Person{Name: m.Name, Admin: m.Admin}
		for _, line := range m.Keys {
			key, _ := ParseKey(line) // checkUnchainedList has parsed it
			person.Keys = append(person.Keys, key)
		}
		v.People = append(v.People, person)
	}

	for i := range v.People {
		r.applyAdditions(&v.People[i], r.additionsOf(v.People[i].Name))
	}
}

// additionsOf returns the additions in a user's file and those accepted before, in the order of their numbers.
func (r *dirReader) additionsOf(name string) []Signed[KeyAddition] {
	var all []Signed[KeyAddition]
	for _, a := range r.previousState.KeyAdditions {
		if a.Value.Person == name {
			all = append(all, a)
		}
	}

	blocks, err := readSignedBlocks(r.dir, personFileName(name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.recordProblem(personFileName(name), err)
	}

	for _, b := range blocks {
		digest := b.digest()
		if slices.ContainsFunc(all, func(a Signed[KeyAddition]) bool { return a.Digest == digest }) {
			continue
		}

		signer, err := b.signer()
		if err == nil && !r.isOrWasMemberKey(signer) && !slices.ContainsFunc(all, matchesAddedKey(signer)) {
			r.recordProblem(personFileName(name), fmt.Errorf("the signer %s is not allowed to add keys", signer))
			continue
		}

		found, err := verifyAndDecode[KeyAddition](b, func(string) bool { return true }) // applyAdditions checks the signer
		if err == nil {
			err = checkAddition(&found.Value, r.nextState.View.MemberList.TeamID, name)
		}
		if err != nil {
			r.recordProblem(personFileName(name), err)
			continue
		}

		all = append(all, found)
	}

	slices.SortStableFunc(all, func(a, b Signed[KeyAddition]) int { return cmp.Compare(a.Value.SequenceNumber, b.Value.SequenceNumber) })
	return all
}

func checkAddition(a *KeyAddition, id, person string) error {
	if a.Person != person {
		return fmt.Errorf("it contains a key of %q", a.Person)
	}

	if a.Kind == KindKey {
		_, err := ParseKey(a.Key)
		return cmp.Or(checkHeader(a.Header, KindKey, id), err)
	}

	//lint:ignore SA1019 released programs accept only X25519 keys
	if _, err := age.ParseX25519Recipient(a.Key); err != nil {
		return errors.New("a workstation's key is not a valid age key")
	}

	return checkHeader(a.Header, KindComputer, id)
}

// applyAdditions adds keys and workstations to a user, provided that one of the user's own full keys signed them. An
// added key can sign further additions, but those come later in the order, so one pass is enough.
func (r *dirReader) applyAdditions(person *Person, additions []Signed[KeyAddition]) {
	v := &r.nextState.View
	for _, a := range additions {
		holder, signer := v.KeyHolder(a.SignerFingerprint)
		if holder != person || signer.Limited {
			if !v.MemberList.IsFormerKey(a.SignerFingerprint) && holder != person {
				r.recordProblem(personFileName(person.Name), fmt.Errorf("the signer %s is not allowed to add keys", a.SignerFingerprint))
			}
			continue
		}

		r.nextState.KeyAdditions = append(r.nextState.KeyAdditions, a)
		if a.Value.Kind == KindComputer {
			person.ReaderAgeKeys = append(person.ReaderAgeKeys, a.Value.Key)
			continue
		}

		key, _ := ParseKey(a.Value.Key) // checkAddition has parsed it
		key.AddedWithFingerprint = a.SignerFingerprint
		if other, _ := v.KeyHolder(key.Fingerprint); other == nil && !v.MemberList.IsFormerKey(key.Fingerprint) {
			person.Keys = append(person.Keys, key)
		}
	}

	person.ReaderAgeKeys = person.ReaderAgeKeys[max(0, len(person.ReaderAgeKeys)-maxComputers):]
}

// PersonFileHasWorkstation reports whether the user's file in the directory still lists a workstation's public key.
// Person.ReaderAgeKeys alone cannot tell, because it also keeps accepted workstations that have since vanished from the
// file.
func (v *View) PersonFileHasWorkstation(person, reader string) bool {
	if v.Mode().HasChain() {
		return true // with a chain, ReaderAgeKeys lists only workstations that are in the directory
	}
	blocks, _ := readSignedBlocks(v.Dir, personFileName(person)) // treat an invalid file as empty
	return slices.ContainsFunc(blocks, func(b signedBlock) bool { return bytes.Contains(b.text, []byte(reader)) })
}

// matchesAddedKey returns a function that reports whether an addition has the key with this fingerprint.
func matchesAddedKey(fingerprint string) func(Signed[KeyAddition]) bool {
	return func(a Signed[KeyAddition]) bool {
		key, err := ParseKey(a.Value.Key)
		return err == nil && key.Fingerprint == fingerprint
	}
}
