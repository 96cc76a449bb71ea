package kvstore

import (
	"slices"
	"time"

	"fleet.example/fleet/planed/store"
)

// keyOriginRecord says which keys have brought a key to the plane (R49). It has a table of its own, because an older replica
// writes a keyRecord again at each login, without the fields that it does not know.
type keyOriginRecord struct {
	// AddedAt is that of the keyRecord. It differs if an older replica has removed the key and added it again.
	AddedAt time.Time `json:"added_at"`
	// AddedWithKeys has the keys that added the key, and all that added those. A key in between can be removed without a gap.
	AddedWithKeys []string `json:"with"`
}

// maxOrigins limits keyOriginRecord.AddedWithKeys. The earliest keys stay.
const maxOrigins = 64

// ancestorKeysOf returns the fingerprints of the keys that have added a key, the earliest first.
func ancestorKeysOf(t Reader, fingerprint string, addedAt time.Time) ([]string, error) {
	r, _, err := getRecord[keyOriginRecord](t, KeyOrigins, fingerprint)
	if err != nil || !r.AddedAt.Equal(addedAt) {
		return nil, err
	}
	return r.AddedWithKeys, nil
}

// recordKeyOrigin names the key of the caller's session, and the key that has signed the request.
func (t *tx) recordKeyOrigin(c store.PersonChange) error {
	session, _, err := getRecord[sessionRecord](t.Tx, Sessions, c.By.SessionDigest.Hex())
	if err != nil {
		return err
	}

	var with []string
	for _, adder := range []string{session.KeyFingerprint, c.By.RightsProof.SignerFingerprint} {
		if adder == "" {
			continue
		}

		key, _, err := getRecord[keyRecord](t.Tx, Keys, adder)
		if err != nil {
			return err
		}

		earlier, err := ancestorKeysOf(t.Tx, adder, key.AddedAt)
		if err != nil {
			return err
		}

		for _, fingerprint := range append(earlier, adder) {
			if len(with) < maxOrigins && !slices.Contains(with, fingerprint) {
				with = append(with, fingerprint)
			}
		}
	}

	if with == nil {
		return nil
	}

	return t.Put(KeyOrigins, []byte(c.AddKey.Fingerprint), mustJSON(keyOriginRecord{AddedAt: c.At.UTC(), AddedWithKeys: with}))
}
