package kvstore

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// joinTokenRecord belongs either to an admission or to an image.
type joinTokenRecord struct {
	Machine   string    `json:"machine,omitempty"`
	ExpiresAt time.Time `json:"expires_at,omitzero"`

	Image     string    `json:"image,omitempty"`
	Key       string    `json:"key,omitempty"`
	Maker     string    `json:"maker,omitempty"`
	CreatedAt time.Time `json:"created_at,omitzero"`
}

func (r joinTokenRecord) expired(now time.Time) bool {
	return r.Machine != "" && !now.Before(r.ExpiresAt)
}

// checkUnusedJoinToken keeps a person from taking over a token whose digest they have read in the list.
func checkUnusedJoinToken(t Reader, d secret.Digest) error {
	if t.Get(JoinTokens, []byte(d.Hex())) != nil {
		return store.ErrExists
	}
	return nil
}

// addAdmissionToken stores the join token of a new machine's admission, if it has one.
func (t *tx) addAdmissionToken(id string, a machine.Admission) error {
	if a.JoinToken.IsZero() {
		return nil
	}
	if err := checkUnusedJoinToken(t.Tx, a.JoinToken); err != nil {
		return err
	}
	return t.Put(JoinTokens, []byte(a.JoinToken.Hex()), mustJSON(joinTokenRecord{Machine: id, ExpiresAt: utc(a.ExpiresAt)}))
}

// AddImageToken implements store.JoinTokens.
func (s *Core) AddImageToken(ctx context.Context, d secret.Digest, name, key string, by machine.Requester, now time.Time) error {
	return s.updateAs(ctx, by.Session, func(t *tx) error {
		if err := checkUnusedJoinToken(t.Tx, d); err != nil {
			return err
		}

		owned := 0
		err := each(t.Tx, JoinTokens, func(_ string, r joinTokenRecord) error {
			if r.Maker == by.Person {
				owned++
			}
			return nil
		})
		if err != nil {
			return err
		}

		if owned >= store.MaxImageTokens {
			return store.ErrTooManyImages
		}

		t.Put(JoinTokens, []byte(d.Hex()), mustJSON(joinTokenRecord{Image: name, Key: key, Maker: by.Person, CreatedAt: utc(now)}))
		return t.Append(imageEvent("image.create", name, d, by, now))
	})
}

// RevokeImageToken implements store.JoinTokens.
func (s *Core) RevokeImageToken(ctx context.Context, d secret.Digest, by machine.Requester, now time.Time) error {
	return s.updateAs(ctx, by.Session, func(t *tx) error {
		r, _, err := get[joinTokenRecord](t.Tx, JoinTokens, d.Hex())
		if r.Image == "" {
			return cmp.Or(err, store.ErrNotFound)
		}
		if !by.ManagesAll() && by.Person != r.Maker {
			return notYoursError("the image was created by another user")
		}
		t.Delete(JoinTokens, []byte(d.Hex()))
		return t.Append(imageEvent("image.retire", r.Image, d, by, now))
	})
}

func imageEvent(action, name string, d secret.Digest, by machine.Requester, now time.Time) audit.Event {
	return audit.Event{At: now, Actor: by.Actor, Action: action, Subject: "image:" + name, Detail: map[string]string{"digest": d.Hex()}}
}

// JoinToken implements store.JoinTokens.
func (s *Core) JoinToken(ctx context.Context, d secret.Digest, now time.Time) (string, error) {
	return view(ctx, s, func(t Reader) (string, error) {
		r, found, err := get[joinTokenRecord](t, JoinTokens, d.Hex())
		if !found || r.expired(now) {
			return "", cmp.Or(err, store.ErrNotFound)
		}
		return r.Machine, nil
	})
}

// JoinTokens implements store.JoinTokens.
func (s *Core) JoinTokens(ctx context.Context, now time.Time) (wire.JoinTokens, error) {
	return view(ctx, s, func(t Reader) (wire.JoinTokens, error) {
		all := wire.JoinTokens{Images: []wire.ImageToken{}, AdmissionMachineIDs: []string{}}
		err := each(t, JoinTokens, func(digest string, r joinTokenRecord) error {
			switch {
			case r.Image != "":
				image := wire.ImageTokenRequest{TokenDigest: digest, ImageName: r.Image, ImagePublicKey: r.Key}
				all.Images = append(all.Images, wire.ImageToken{ImageTokenRequest: image, CreatedAt: wire.Time{Time: r.CreatedAt}})
			case !r.expired(now):
				all.AdmissionMachineIDs = append(all.AdmissionMachineIDs, r.Machine)
			}
			return nil
		})
		if err == nil {
			all.MaterialReplacedAt, err = replacements(t)
		}

		return all, err
	})
}

// replacements returns wire.JoinTokens.MaterialReplacedAt.
func replacements(t Reader) (map[string]wire.Time, error) {
	times := map[string]wire.Time{}
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		at, _, err := get[time.Time](t, Replacements, kind)
		if err != nil {
			return nil, err
		}

		state, err := decodeRotation(kind, t.Get(Rotations, []byte(kind)))
		if err != nil {
			return nil, err
		}

		if run := state.Run; run != nil && run.Outcome == wire.RotationDone && run.EndedAt.After(at) { // an older planed has ended it
			at = run.EndedAt
		}
		if !at.IsZero() {
			times[kind] = wire.Time{Time: at}
		}
	}

	return times, nil
}
