package kvstore

import (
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
	AdmittedMachineID string    `json:"machine,omitempty"`
	ExpiresAt         time.Time `json:"expires_at,omitzero"`

	ImageName      string    `json:"image,omitempty"`
	ImagePublicKey string    `json:"key,omitempty"`
	ImageMaker     string    `json:"maker,omitempty"`
	CreatedAt      time.Time `json:"created_at,omitzero"`
}

func (r joinTokenRecord) expired(now time.Time) bool {
	return r.AdmittedMachineID != "" && !now.Before(r.ExpiresAt)
}

// checkUnusedJoinToken keeps a person from taking over a token whose digest they have read in the list.
func checkUnusedJoinToken(t Reader, d secret.Digest) error {
	if t.Get(JoinTokens, []byte(d.Hex())) != nil {
		return store.ErrExists
	}
	return nil
}

// addAdmissionJoinToken stores the join token of a new machine's admission, if it has one.
func (t *tx) addAdmissionJoinToken(id string, a machine.Admission) error {
	if a.JoinToken.IsZero() {
		return nil
	}
	if err := checkUnusedJoinToken(t.Tx, a.JoinToken); err != nil {
		return err
	}
	return t.Put(JoinTokens, []byte(a.JoinToken.Hex()), mustJSON(joinTokenRecord{AdmittedMachineID: id, ExpiresAt: utc(a.AdvanceExpiresAt)}))
}

// AddImageToken implements store.JoinTokens.
func (s *Core) AddImageToken(ctx context.Context, d secret.Digest, name, key string, by machine.Requester, now time.Time) error {
	return s.updateIfSessionValid(ctx, by.SessionDigest, func(t *tx) error {
		if err := checkUnusedJoinToken(t.Tx, d); err != nil {
			return err
		}

		owned := 0
		err := eachRecord(t.Tx, JoinTokens, func(_ string, r joinTokenRecord) error {
			if r.ImageMaker == by.Person {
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

		t.Put(JoinTokens, []byte(d.Hex()), mustJSON(joinTokenRecord{ImageName: name, ImagePublicKey: key, ImageMaker: by.Person, CreatedAt: utc(now)}))
		return t.AppendAudit(imageEvent("image.create", name, d, by, now))
	})
}

// RevokeImageToken implements store.JoinTokens.
func (s *Core) RevokeImageToken(ctx context.Context, d secret.Digest, by machine.Requester, now time.Time) error {
	return s.updateIfSessionValid(ctx, by.SessionDigest, func(t *tx) error {
		r, _, err := getRecord[joinTokenRecord](t.Tx, JoinTokens, d.Hex())
		if r.ImageName == "" {
			if err != nil {
				return err
			}
			return store.ErrNotFound
		}
		if !by.ManagesAll() && by.Person != r.ImageMaker {
			return notYoursError("the image was created by another user")
		}
		t.Delete(JoinTokens, []byte(d.Hex()))
		return t.AppendAudit(imageEvent("image.retire", r.ImageName, d, by, now))
	})
}

func imageEvent(action, name string, d secret.Digest, by machine.Requester, now time.Time) audit.Event {
	return audit.Event{At: now, Actor: by.AuditActor, Action: action, Subject: "image:" + name, Detail: map[string]string{"digest": d.Hex()}}
}

// MachineForJoinToken implements store.JoinTokens.
func (s *Core) MachineForJoinToken(ctx context.Context, d secret.Digest, now time.Time) (string, error) {
	return viewWithResult(ctx, s, func(t Reader) (string, error) {
		r, found, err := getRecord[joinTokenRecord](t, JoinTokens, d.Hex())
		if err != nil {
			return "", err
		}
		if !found || r.expired(now) {
			return "", store.ErrNotFound
		}
		return r.AdmittedMachineID, nil
	})
}

// JoinTokens implements store.JoinTokens.
func (s *Core) JoinTokens(ctx context.Context, now time.Time) (wire.JoinTokens, error) {
	return viewWithResult(ctx, s, func(t Reader) (wire.JoinTokens, error) {
		all := wire.JoinTokens{Images: []wire.ImageToken{}, AdmissionMachineIDs: []string{}}
		err := eachRecord(t, JoinTokens, func(digest string, r joinTokenRecord) error {
			switch {
			case r.ImageName != "":
				image := wire.ImageTokenRequest{TokenDigest: digest, ImageName: r.ImageName, ImagePublicKey: r.ImagePublicKey}
				all.Images = append(all.Images, wire.ImageToken{ImageTokenRequest: image, CreatedAt: wire.Time{Time: r.CreatedAt}})
			case !r.expired(now):
				all.AdmissionMachineIDs = append(all.AdmissionMachineIDs, r.AdmittedMachineID)
			}
			return nil
		})
		if err == nil {
			all.MaterialReplacedAt, err = settingReplacementTimes(t)
		}

		return all, err
	})
}

// settingReplacementTimes returns wire.JoinTokens.MaterialReplacedAt.
func settingReplacementTimes(t Reader) (map[string]wire.Time, error) {
	times := map[string]wire.Time{}
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		at, _, err := getRecord[time.Time](t, Replacements, kind)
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
