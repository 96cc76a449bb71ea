package api

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// personView returns what the caller is allowed to see about a person. Only owners see the names of
// other people's tokens.
func (c *call) personView(p store.PersonInfo) wire.Person {
	v := wire.Person{
		Name: p.Name, Role: p.Role, Locked: !p.LockedAt.IsZero(), LockedAt: wire.TimeOrNil(p.LockedAt), LockedBy: p.LockedBy,
		CreatedAt: wire.Time{Time: p.CreatedAt}, LastLogin: wire.TimeOrNil(p.LastLogin), Sessions: p.SessionCount,
		Keys: make([]wire.PersonKey, 0, len(p.Keys)), TokenNames: p.TokenNames,
	}
	maySeeTokens := c.requester().HasOwnerRole || p.Name == c.principal.Person
	if v.TokenNames == nil || !maySeeTokens {
		v.TokenNames = []string{}
	}

	for _, k := range p.Keys {
		kind, _, _ := strings.Cut(k.Key, " ")
		v.Keys = append(v.Keys, wire.PersonKey{Fingerprint: k.Fingerprint, Type: kind,
			AddedAt: wire.Time{Time: k.AddedAt}, LastUsed: wire.TimeOrNil(k.LastLoginAt),
			CanVouchAt: wire.TimeOrNil(k.CanAuthorizeAt), AddedByKeys: k.AddedByKeys})
	}

	return v
}

// listPersons handles GET /v1/persons.
func (a *API) listPersons(c *call) error {
	all, waiting, err := a.Store.Persons(c.ctx(), a.Now())
	if err != nil {
		return err
	}

	out := wire.Persons{Schema: wire.SchemaPersons, Persons: make([]wire.Person, 0, len(all)), Invitations: make([]wire.Invitation, 0, len(waiting))}
	for _, p := range all {
		out.Persons = append(out.Persons, c.personView(p))
	}

	for _, i := range waiting {
		out.Invitations = append(out.Invitations, wire.Invitation{Name: i.Person, Role: i.Role, By: i.By, ExpiresAt: wire.Time{Time: i.ExpiresAt}})
	}

	return c.respond(out)
}

// pathPersonName returns the person's name from the request path.
func (c *call) pathPersonName() (string, error) {
	name := c.r.PathValue("name")
	if err := wire.CheckName(name); err != nil {
		return "", badRequestf("name: %s", err)
	}
	return name, nil
}

// getPerson handles GET /v1/persons/{name}.
func (a *API) getPerson(c *call) error {
	name, err := c.pathPersonName()
	if err != nil {
		return err
	}

	all, _, err := a.Store.Persons(c.ctx(), a.Now())
	if err != nil {
		return err
	}

	for _, p := range all {
		if p.Name != name {
			continue
		}
		v := c.personView(p)
		n, err := a.countOwnedMachines(c, name)
		if err != nil {
			return err
		}
		v.Schema, v.Machines = wire.SchemaPerson, &n
		return c.respond(v)
	}

	return &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "no person " + name}}
}

func (a *API) countOwnedMachines(c *call, person string) (int, error) {
	stats, err := a.Store.MachineStats(c.ctx(), store.Selection{Owner: person}, "")
	return stats.All, err
}

func (a *API) lockPerson(c *call) error {
	return a.changePerson(c, store.PersonChange{Lock: true}, wire.PersonLocked)
}

func (a *API) unlockPerson(c *call) error {
	return a.changePerson(c, store.PersonChange{Unlock: true}, wire.PersonUnlocked)
}

// unlockAndRevokeSince handles POST /v1/persons/{name}/unlock-since. It is separate from the plain unlock route, because
// older planes ignore that route's body and would unlock the person without removing any keys.
func (a *API) unlockAndRevokeSince(c *call, req wire.UnlockRequest) error {
	if req.RemoveKeysSince.IsZero() {
		return badRequestf(`"since" is missing`)
	}
	if req.RemoveKeysSince.After(a.Now().Add(time.Minute)) {
		return badRequestf(`the time in "since" is in the future`)
	}
	if len(req.KeepKeys) > store.MaxKeys {
		return badRequestf(`"keep" must contain at most %d fingerprints`, store.MaxKeys)
	}
	return a.changePerson(c, store.PersonChange{Unlock: true, RevokeAddedSince: req.RemoveKeysSince.Time, KeepKeys: req.KeepKeys}, wire.PersonUnlocked)
}

func checkRole(role string) error {
	if !wire.IsAssignableRole(role) {
		return badRequestf("role must be owner, operator or member, not %.64q", role)
	}
	return nil
}

// setRole handles POST /v1/persons/{name}/role.
func (a *API) setRole(c *call, req wire.RoleRequest) error {
	if err := checkRole(req.Role); err != nil {
		return err
	}
	return a.changePerson(c, store.PersonChange{Role: req.Role}, wire.PersonRoleSet)
}

func (a *API) removePerson(c *call) error {
	return a.changePerson(c, store.PersonChange{Remove: true}, wire.PersonRemoved)
}

// addPersonKey handles POST /v1/persons/{name}/keys. An owner can add a key to any person. Others can add
// keys only to themselves.
func (a *API) addPersonKey(c *call, req wire.KeyRequest) error {
	key, err := login.ParseKey(req.PublicKey)
	if err != nil {
		return err
	}
	return a.changePerson(c, store.PersonChange{AddKey: &store.Key{Fingerprint: key.Fingerprint, Key: key.AuthorizedKey}}, wire.PersonKeyAdded)
}

func (a *API) removePersonKey(c *call) error {
	fp := c.r.PathValue("fingerprint")
	if !strings.HasPrefix(fp, "SHA256:") || len(fp) > 64 {
		return badRequestf("the key must be given by its fingerprint, SHA256:…")
	}
	return a.changePerson(c, store.PersonChange{RemoveKey: fp}, wire.PersonKeyRemoved)
}

func (a *API) changePerson(c *call, ch store.PersonChange, word string) error {
	name, err := c.pathPersonName()
	if err != nil {
		return err
	}

	if ch.By, err = a.verifyRightsChange(c); err != nil {
		return err
	}

	ch.At, ch.PersonName = a.Now(), name
	did, err := a.Store.ChangePerson(c.ctx(), ch)
	if err != nil {
		return err
	}

	out := wire.PersonChanged{Schema: wire.SchemaPersonChanged, Name: name, Change: word,
		EndedSessions: did.EndedSessions, RevokedTokens: did.RevokedTokens, RevokedInvitations: did.VoidedInvitations, RemovedKeys: did.RevokedKeys}
	if out.RevokedTokens == nil {
		out.RevokedTokens = []string{}
	}

	out.CancelledOrders = did.CancelledOrders
	if !ch.Lock && !ch.Remove && len(did.DistrustedKeys) == 0 {
		return c.respond(out)
	}

	err = a.addOwnedAndSignerMachines(c, name, did.DistrustedKeys, &out)
	return c.respondOrFail(out, err)
}

// maxSignerOn is the maximum length of PersonChanged.StillSignerOn.
const maxSignerOn = 1000

// addOwnedAndSignerMachines adds two facts to the response "out": how many machines a locked or removed person still owns, and
// which machines still accept orders signed with one of the given keys.
func (a *API) addOwnedAndSignerMachines(c *call, person string, keys []string, out *wire.PersonChanged) error {
	lostAccess := out.Change == wire.PersonLocked || out.Change == wire.PersonRemoved
	return a.Store.EachMachine(c.ctx(), func(r *machine.Row) error {
		if r.Owner == person && lostAccess {
			out.StillOwnedMachines++
		}

		for _, key := range r.Reported.Signers {
			switch {
			case !slices.Contains(keys, key):
			case len(out.StillSignerOn) == maxSignerOn:
				out.MoreSignerOnCount++
			default:
				out.StillSignerOn = append(out.StillSignerOn, wire.SignerOn{Machine: r.ID, MachineName: r.Name, KeyFingerprint: key})
			}
		}

		return nil
	})
}
