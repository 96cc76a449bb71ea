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

// Values of KeyAddition.Kind.
const (
	KindKey      = "key"      // a further SSH key of the signer's member
	KindComputer = "computer" // the age key of one of that member's computers
)

// maxAddedKeys is how many added keys count for one member. The earliest ones do.
const maxAddedKeys = 32

// KeyAddition is what a member adds without an administrator.
type KeyAddition struct {
	Kind              string    `json:"kind"`
	BaseListDigest    Digest    `json:"list"`   // the list that was in force; this binds it to the team
	SignerFingerprint string    `json:"signer"` // a fingerprint; the digest covers it
	SignedAt          time.Time `json:"at"`     // it only orders additions
	AddedKey          string    `json:"key"`
}

// SignAddition signs an addition under a list.
func SignAddition(kind, added string, under Digest, key SigningKey) (SignedFile, error) {
	signer, err := fingerprintOf(key)
	if err != nil {
		return nil, err
	}
	a := KeyAddition{Kind: kind, BaseListDigest: under, SignerFingerprint: signer, SignedAt: time.Now().UTC(), AddedKey: added}
	if err := a.check(); err != nil {
		return nil, err
	}
	return signJSON(a, key)
}

func (a *KeyAddition) check() error {
	switch a.Kind {
	case KindKey:
		_, err := ParseSignerLine(a.AddedKey)
		return err
	case KindComputer:
		//lint:ignore SA1019 released programs accept only X25519 keys
		if _, err := age.ParseX25519Recipient(a.AddedKey); err != nil {
			return errors.New("a workstation's key is not a valid age key")
		}
		return nil
	}

	return fmt.Errorf("it has the unexpected kind %.64q", a.Kind)
}

// AcceptedAddition is an addition that counts.
type AcceptedAddition struct {
	KeyAddition
	SignedFile SignedFile // nil for one of List.LegacyAdditions
}

// ErrAdditionRevoked means that an addition was valid once, and that a removal or a limit has ended it.
var ErrAdditionRevoked = errors.New("its signer or its key was removed")

// additionFilter judges files under one list (invariant 3).
type additionFilter struct {
	firstList                *SignedList
	history                  History // of the list in force
	validKeys                []Key
	accepted                 []AcceptedAddition
	rejectedLimitedAdditions []string
}

// acceptSignedAdditions applies the files that count, and returns an error or nil for each file. It goes through the keys
// that count, so the result does not depend on the order of the files, and it parses no file from an unknown key.
func (a *additionFilter) acceptSignedAdditions(files []SignedFile) []error {
	failures := make([]error, len(files))
	bySigner := map[string][]int{}
	seen := map[Digest]bool{}

	for i, f := range files {
		signer, err := f.VerifySignature()
		switch {
		case err != nil:
			failures[i] = err
			continue
		case a.removedAfterList(signer, 0):
			failures[i] = ErrAdditionRevoked
		default:
			failures[i] = fmt.Errorf("its signer %s is not allowed to add keys", signer)
		}
		bySigner[signer] = append(bySigner[signer], i)
	}

	for next := 0; next < len(a.validKeys); next++ {
		signer := a.validKeys[next]
		for _, taken := range a.firstList.LegacyAdditions {
			taken.BaseListDigest = a.firstList.Digest
			if taken.SignerFingerprint == signer.Fingerprint {
				_ = a.checkAndAccept(AcceptedAddition{KeyAddition: taken}, signer) // a removal may have ended it
			}
		}

		parsed := map[int]KeyAddition{}
		for _, i := range bySigner[signer.Fingerprint] {
			parsed[i], failures[i] = parse[KeyAddition](files[i])
		}

		byTime := func(i, j int) int {
			return cmp.Or(parsed[i].SignedAt.Compare(parsed[j].SignedAt), cmp.Compare(parsed[i].AddedKey, parsed[j].AddedKey))
		}

		for _, i := range slices.SortedFunc(slices.Values(bySigner[signer.Fingerprint]), byTime) {
			if digest := files[i].TextDigest(); failures[i] == nil && !seen[digest] {
				failures[i] = a.checkAndAccept(AcceptedAddition{parsed[i], files[i]}, signer)
				seen[digest] = failures[i] == nil
			}
		}
	}

	return failures
}

// removedAfterList reports whether a list after the one with this number has removed the key, even if the key has returned.
func (a *additionFilter) removedAfterList(fingerprint string, after int64) bool {
	return a.history.LastRemovalByKey[fingerprint] > after
}

func (a *additionFilter) checkAndAccept(added AcceptedAddition, signer Key) error {
	if err := added.check(); err != nil {
		return err
	}

	under, known := a.history.Lists[added.BaseListDigest]
	switch {
	case added.SignerFingerprint != signer.Fingerprint:
		return errors.New("it was not signed by the signer that it specifies")
	case !known:
		return errors.New("it was signed under a member list that is not in effect")
	case a.removedAfterList(signer.Fingerprint, under.Number):
		return ErrAdditionRevoked
	case signer.Kind() != wire.SignerFull:
		if key, err := ParseSignerLine(added.AddedKey); err == nil && len(a.rejectedLimitedAdditions) < maxAdditions {
			a.rejectedLimitedAdditions = append(a.rejectedLimitedAdditions, key.Fingerprint)
		}
		return ErrAdditionRevoked // the signer may have had all rights when it signed
	case added.Kind == KindComputer:
		a.accepted = append(a.accepted, added)
		return nil
	}

	key, _ := ParseSignerLine(added.AddedKey) // check has parsed it
	if _, known := FindKey(a.validKeys, key.Fingerprint); known || a.removedAfterList(key.Fingerprint, 0) {
		return ErrAdditionRevoked // the list decides about this key now
	}

	count := 0
	for _, k := range a.validKeys {
		if k.AddedWith != "" && k.Comment == signer.Comment {
			count++
		}
	}

	if count >= maxAddedKeys {
		return fmt.Errorf("%s has too many added keys (limit %d)", signer.Comment, maxAddedKeys)
	}

	rights := wire.Signer{Fingerprint: key.Fingerprint, PublicKey: key.PublicKey, Comment: signer.Comment}
	a.validKeys = append(a.validKeys, Key{Signer: rights, AddedWith: signer.Fingerprint})
	a.accepted = append(a.accepted, added)
	return nil
}
