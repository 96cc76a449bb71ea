package team

import (
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// The plane verifies no list, so an administrator's fleet sets the plane's people. This file decides which person at the
// plane is which member, and which role that person gets. It matches them by key, and never by name alone.

// SignersOf returns a member's keys with their rights.
func SignersOf(member teamdir.Person) (keys []wire.Signer) {
	for _, key := range member.Keys {
		if signer, err := teamlist.ParseKey(key.Line); err == nil {
			keys = append(keys, signer)
		}
	}
	return keys
}

// loginOf returns a member's role at the plane, and the keys that log in. A limited key does not log in beside a full one,
// because it would get that key's role.
func loginOf(member teamdir.Person) (role string, keys []wire.Signer) {
	all := SignersOf(member)
	switch full := signerfile.OfKind(all, wire.SignerFull); {
	case len(full) == 0:
		return wire.RoleLimited, all
	case member.Admin:
		return wire.RoleOwner, full
	default:
		return wire.RoleOperator, full
	}
}

// ownsKey reports whether a person at the plane is known to own one of a member's keys.
func ownsKey(person wire.Person, member string, fingerprints []string) bool {
	return slices.ContainsFunc(person.Keys, func(key wire.PersonKey) bool {
		switch {
		case !slices.Contains(fingerprints, key.Fingerprint):
			return false
		case key.LastUsed != nil: // a login proves that the person has the private key
			return true
		case len(key.AddedWith) == 0: // the key has come from an owner or with an invitation
			return true
		}
		return person.Name == member // anybody can add a colleague's public key to their own account
	})
}

func fingerprintsOf(member teamdir.Person) (all []string) {
	for _, key := range member.Keys {
		all = append(all, key.Fingerprint)
	}
	return all
}

// membersAt returns the names of the members whose keys a person holds.
func membersAt(v *teamdir.View, person wire.Person) (names []string) {
	for _, member := range v.People {
		if ownsKey(person, member.Name, fingerprintsOf(member)) {
			names = append(names, member.Name)
		}
	}
	return names
}

// personOf returns a member's person at the plane, or nil.
func personOf(member teamdir.Person, persons []wire.Person) *wire.Person {
	for i, person := range persons {
		if ownsKey(person, member.Name, fingerprintsOf(member)) {
			return &persons[i]
		}
	}
	return nil
}

// unknownKey returns a key of the person that is not in "own" and was not added with a key in "own". It returns "" if
// there is none.
func unknownKey(person wire.Person, own []string) string {
	isOwn := func(fingerprint string) bool { return slices.Contains(own, fingerprint) }
	for _, key := range person.Keys {
		if !isOwn(key.Fingerprint) && !slices.ContainsFunc(key.AddedWith, isOwn) {
			return key.Fingerprint
		}
	}
	return ""
}

// Grant is what the plane must do so that a member has the access that the list gives.
type Grant struct {
	Person  string // the name at the plane
	Request wire.AccessRequest
	Limits  bool // the person becomes limited, and so loses all tokens
	// For a member who returns, the plane first drops the keys that the list does not have, and then unlocks the person.
	Unlock bool
	Drop   []string
}

// PlanGrant decides which role and keys a member gets at the plane. See staysOwner for "demote".
func PlanGrant(v *teamdir.View, machines []teamdir.Machine, name string, persons []wire.Person, demote bool) (Grant, error) {
	i := slices.IndexFunc(v.People, func(p teamdir.Person) bool { return p.Name == name })
	if i < 0 {
		return Grant{}, noMember(name)
	}
	member := v.People[i]
	role, keys := loginOf(member)
	g := Grant{Person: name, Request: wire.AccessRequest{Role: role}}
	for _, key := range keys {
		if _, listed := v.Holder(key.Fingerprint); listed.AddedWith == "" { // fleet team add-key has told the plane of the others
			g.Request.Keys = append(g.Request.Keys, accessKeyOf(key, machines))
		}
	}
	own := slices.Concat(fingerprintsOf(member), (&Removal{Name: name}).FormerKeys(v))
	person := personOf(member, persons)
	if person == nil {
		i := slices.IndexFunc(persons, func(p wire.Person) bool { return p.Name == name })
		if i < 0 {
			return g, nil
		}
		person = &persons[i]
		if unknownKey(*person, own) != "" || hasOnlyTokens(*person) { // this may be somebody else with the same name
			return g, errNamesake(name, role)
		}
	}
	g.Person = person.Name
	g.Limits = role == wire.RoleLimited && person.Role != role
	if staysOwner(*person, role, demote) {
		g.Request.Role = wire.RoleOwner
	}
	if err := g.checkRole(v, name, *person, own); err != nil {
		return g, err
	}
	err := g.planDrops(v, *person)
	return g, err
}

// staysOwner reports whether a person remains an owner of the plane, although the list gives a lower role.
func staysOwner(person wire.Person, listedRole string, demote bool) bool {
	switch {
	case demote: // the administrator has asked for the lower role
		return false
	case listedRole == wire.RoleLimited: // an owner's login would bypass the key's limits
		return false
	case person.Locked: // a member who returns does not get the earlier role back
		return false
	}
	return person.Role == wire.RoleOwner
}

// hasOnlyTokens reports whether a person still has access, but no key that shows who the person is.
func hasOnlyTokens(person wire.Person) bool { return len(person.Keys) == 0 && len(person.Tokens) > 0 }

func errNamesake(name, role string) error {
	steps := []remedy.Step{remedy.Remove("before you choose another name", "team", "rm", name).
		Destroying("that member's access")}
	if role != wire.RoleLimited { // a limited key would get that person's role
		steps = append(steps, remedy.Fix("if it is the same user, run this instead", "person", "key", "add", name, "FILE").WithPlaceholder())
	}
	return fault.New(fault.Refused, wire.CodeConflict, "the plane already has a user %s with different keys or tokens", name).WithSteps(steps...)
}

func accessKeyOf(key wire.Signer, machines []teamdir.Machine) wire.AccessKey {
	if key.Limits == nil {
		return wire.AccessKey{PublicKey: key.Key}
	}
	access := wire.AccessKey{PublicKey: key.Key, Until: key.Limits.Until, View: key.Limits.View, Releases: key.Limits.Releases}
	if len(access.Releases) == 0 || len(key.Limits.On) == 0 {
		return access
	}
	for _, m := range machines {
		if key.CountsOn(m.Address) {
			access.Machines = append(access.Machines, m.ID)
		}
	}
	if len(access.Machines) == 0 { // an empty list would mean all machines
		access.Releases = nil
	}
	return access
}

// checkRole refuses to change the role of an account that somebody else may also use.
func (g *Grant) checkRole(v *teamdir.View, name string, person wire.Person, own []string) error {
	others := slices.DeleteFunc(membersAt(v, person), func(member string) bool { return member == name })
	switch unknown := unknownKey(person, own); {
	case len(others) > 0:
		return fault.New(fault.Refused, wire.CodeConflict, "%s and %s both log in to the plane as %s", name, others[0], person.Name).
			WithSteps(remedy.Look("remove one user's keys with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case unknown != "" && g.Limits:
		return fault.New(fault.Refused, wire.CodeConflict, "%s's key belongs to plane user %s, who also has key %s", name, person.Name, unknown).
			WithSteps(remedy.Look("remove one of the two with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case unknown != "" && wire.Outranks(g.Request.Role, person.Role):
		return fault.New(fault.Refused, wire.CodeConflict, "on the plane, %s also has the key %s, which is not in the team", person.Name, unknown).
			WithSteps(remedy.Fix("if that key is "+name+"'s too, run", "person", "role", person.Name, g.Request.Role))
	}
	return nil
}

// planDrops sets Drop and Unlock. It unlocks a person only if an earlier removal from the team explains the lock.
func (g *Grant) planDrops(v *teamdir.View, person wire.Person) error {
	hasFullRole := g.Request.Role != wire.RoleLimited
	for _, key := range person.Keys {
		_, listed := v.Holder(key.Fingerprint)
		isLimited := listed != nil && listed.Limited
		hasReturned := slices.Contains(v.List.Returned, key.Fingerprint)
		switch {
		case isLimited && hasFullRole: // the limited key would log in with the full role
			g.Drop = append(g.Drop, key.Fingerprint)
		case !person.Locked:
			continue
		case listed == nil: // unlocking must not revive a key that the team does not have
			g.Drop = append(g.Drop, key.Fingerprint)
		case !hasReturned: // the team has never removed this key, so an owner has locked the person on purpose
			return errLocked(person.Name)
		}
	}
	g.Unlock = person.Locked
	return nil
}

func errLocked(person string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "%s is locked on the plane", person).WithSteps(remedy.Fix("", "person", "unlock", person))
}
