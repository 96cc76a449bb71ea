package api

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

var errRestored = &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeServerRestored,
	Message: restoremark.ErrRestored.Error(), Hint: "fleet login --invite-file fleet.invite"}}

// closedWhileRestored has the routes that a restored plane refuses even to the administrator who brings it up to date.
var closedWhileRestored = []string{
	"GET " + wire.PathOverview, "POST " + wire.PathOrders, "POST " + wire.PathBatches, "POST " + wire.PathTokens, "POST " + wire.PathWebLinks,
}

// refuseKeyWhileRestored refuses a key that a restored plane does not serve (R54).
func (a *API) refuseKeyWhileRestored(fingerprint string) error {
	err := a.RestoreMark.CheckKeyAdmitted(fingerprint)
	if errors.Is(err, restoremark.ErrRestored) {
		return errRestored
	}
	return err
}

// refuseCallerWhileRestored also refuses a caller whose session is unknown, so that nobody is told to log in again in vain.
func (a *API) refuseCallerWhileRestored(rt *Route, who store.Principal) error {
	if who.Kind != "person" || slices.Contains(closedWhileRestored, rt.Method+" "+rt.Path) {
		return a.refuseKeyWhileRestored("")
	}
	return a.refuseKeyWhileRestored(who.LoginKeyFingerprint)
}

// claimRestoredPlane handles POST /v1/restore.
func (a *API) claimRestoredPlane(c *call, req wire.RestoreClaim) error {
	if err := wire.CheckName(req.PersonName); err != nil {
		return badRequestf("name: %s", err)
	}

	key, err := login.ParseKey(req.PublicKey)
	if err != nil {
		return err
	}

	public, _, _, _, err := ssh.ParseAuthorizedKey([]byte(key.AuthorizedKey))
	if err != nil {
		return err
	}

	state, err := a.RestoreMark.AdmitKey(secret.FromString(req.InviteSecret), public)
	if errors.Is(err, restoremark.ErrWrongSecret) {
		return a.recordFailedLogin(c, &httpError{http.StatusForbidden, wire.ErrorDetail{Code: wire.CodeForbidden, Message: err.Error()}}, key.Fingerprint)
	}
	if err != nil || state == nil {
		return c.respondOrFail(wire.RestoreState{}, err)
	}

	raised, err := a.makeOwnerAfterRestore(c.ctx(), req.PersonName, store.AccessKey{Fingerprint: key.Fingerprint, Key: key.AuthorizedKey})
	return c.respondOrFail(wire.RestoreState{
		Restored:      true,
		BackupAt:      wire.Time{Time: state.BackupAt},
		RestoreAgeS:   a.Now().Sub(state.RestoredAt).Seconds(),
		RaisedToOwner: raised,
	}, err)
}

func (a *API) makeOwnerAfterRestore(ctx context.Context, name string, key store.AccessKey) (*wire.RaisedPerson, error) {
	persons, _, err := a.Store.Persons(ctx, a.Now())
	if err != nil {
		return nil, err
	}

	changes, raised := planOwnerPromotion(persons, name, key)
	for _, change := range changes {
		change.By = machine.Requester{AuditActor: "local:restore", HasOwnerRole: true}
		change.At = a.Now()
		if _, err := a.Store.ChangePerson(ctx, change); err != nil {
			return nil, err
		}
	}

	return raised, nil
}

// planOwnerPromotion returns the changes that let a key log in as an owner. No other key gains a right by them. The team's list
// brings back the keys that the person should have.
func planOwnerPromotion(persons []store.PersonInfo, name string, key store.AccessKey) (changes []store.PersonChange, raised *wire.RaisedPerson) {
	for _, p := range persons {
		i := slices.IndexFunc(p.Keys, func(k store.Key) bool { return k.Fingerprint == key.Fingerprint })
		switch {
		case i < 0 || p.Name == name:
		case p.Keys[i].LastLoginAt.IsZero(): // anybody can add a public key to their own account
			changes = append(changes, store.PersonChange{PersonName: p.Name, RemoveKey: key.Fingerprint})
		default:
			name = p.Name
		}
	}

	for _, p := range persons {
		isActiveOwner := p.Role == wire.RoleOwner && p.LockedAt.IsZero()
		if p.Name != name || isActiveOwner {
			continue
		}

		raised = &wire.RaisedPerson{Name: name, FormerRole: p.Role, RevokedTokens: p.TokenNames}
		for _, other := range p.Keys {
			if other.Fingerprint != key.Fingerprint {
				changes = append(changes, store.PersonChange{PersonName: name, RemoveKey: other.Fingerprint})
				raised.RemovedKeys = append(raised.RemovedKeys, other.Fingerprint)
			}
		}

		changes = append(changes, store.PersonChange{PersonName: name, Lock: true}) // this ends the tokens
		changes = append(changes, store.PersonChange{PersonName: name, Unlock: true})
	}

	return append(changes, store.PersonChange{PersonName: name, Role: wire.RoleOwner, AccessKeys: []store.AccessKey{key}}), raised
}

// removeRestoreMark handles DELETE /v1/restore.
func (a *API) removeRestoreMark(c *call) error {
	return c.respondOrFail(struct{}{}, a.RestoreMark.Remove())
}
