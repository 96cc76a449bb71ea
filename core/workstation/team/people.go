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

// The plane does not read the member list. It has its own users and roles, which an administrator's workstation keeps
// in step with the team. This file decides which plane user corresponds to a member, and which role that user gets.

// SignersOf returns a member's keys with their rights.
func SignersOf(member teamdir.Person) (keys []wire.Signer) {
	for _, key := range member.Keys {
		if signer, err := teamlist.ParseSignerLine(key.SignerLine); err == nil {
			keys = append(keys, signer)
		}
	}
	return keys
}

// planeRoleAndKeys returns a member's role at the plane, and the keys that may log in. The plane has one role per user, so if
// the member has a full key, their limited keys are left out: they would get the full key's role.
func planeRoleAndKeys(member teamdir.Person) (role string, keys []wire.Signer) {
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

// provablyOwnsKey reports whether a user at the plane has a login key with one of these fingerprints, and really holds that
// key. Being listed is not enough, because any user can add a colleague's public key to their own account.
func provablyOwnsKey(person wire.Person, member string, fingerprints []string) bool {
	return slices.ContainsFunc(person.Keys, func(key wire.PersonKey) bool {
		switch {
		case !slices.Contains(fingerprints, key.Fingerprint):
			return false
		case key.LastUsed != nil: // a login proves that the user has the private key
			return true
		case len(key.AddedByKeys) == 0: // an owner or an invitation registered the key
			return true
		}
		return person.Name == member // the user added the key and never used it, so rely on the name
	})
}

func fingerprintsOf(member teamdir.Person) (all []string) {
	for _, key := range member.Keys {
		all = append(all, key.Fingerprint)
	}
	return all
}

// membersOfPlaneUser returns the names of the team members whose keys a plane user owns.
func membersOfPlaneUser(v *teamdir.View, person wire.Person) (names []string) {
	for _, member := range v.People {
		if provablyOwnsKey(person, member.Name, fingerprintsOf(member)) {
			names = append(names, member.Name)
		}
	}
	return names
}

// planeUserOf returns the plane user who owns one of the member's keys, or nil.
func planeUserOf(member teamdir.Person, persons []wire.Person) *wire.Person {
	for i, person := range persons {
		if provablyOwnsKey(person, member.Name, fingerprintsOf(member)) {
			return &persons[i]
		}
	}
	return nil
}

// findForeignKey returns the fingerprint of a login key of the plane user that may belong to someone other than the member,
// or "" if there is none. "own" holds the member's keys. A key that was added with one of those also counts as the
// member's.
func findForeignKey(person wire.Person, own []string) string {
	isOwn := func(fingerprint string) bool { return slices.Contains(own, fingerprint) }
	for _, key := range person.Keys {
		if !isOwn(key.Fingerprint) && !slices.ContainsFunc(key.AddedByKeys, isOwn) {
			return key.Fingerprint
		}
	}
	return ""
}

// LoginGrant is the set of changes that brings a member's login at the plane in line with the member list.
type LoginGrant struct {
	PlaneUser      string // the name at the plane
	Request        wire.AccessRequest
	BecomesLimited bool // the user becomes limited, and so loses all tokens
	// KeysToDrop lists keys to remove from the plane user before Request is applied. Unlock is true for a member who was
	// removed and has been added again, and whose user is still locked.
	Unlock     bool
	KeysToDrop []string
}

// PlanLoginGrant decides which role and keys a member gets at the plane. An owner normally stays an owner even if the member
// list gives a lower role; "demote" overrides that.
func PlanLoginGrant(v *teamdir.View, machines []teamdir.Machine, name string, persons []wire.Person, demote bool) (LoginGrant, error) {
	i := slices.IndexFunc(v.People, func(p teamdir.Person) bool { return p.Name == name })
	if i < 0 {
		return LoginGrant{}, errNoMember(&v.MemberList.Roster, name)
	}

	member := v.People[i]
	role, keys := planeRoleAndKeys(member)
	g := LoginGrant{PlaneUser: name, Request: wire.AccessRequest{Role: role}}
	for _, key := range keys {
		if _, listed := v.KeyHolder(key.Fingerprint); listed.AddedWithFingerprint == "" { // fleet team add-key already registered the other keys with the plane
			g.Request.Keys = append(g.Request.Keys, toPlaneAccessKey(key, machines))
		}
	}

	own := slices.Concat(fingerprintsOf(member), (&Removal{MemberName: name}).AlreadyRemovedKeys(v))
	person := planeUserOf(member, persons)
	if person == nil {
		i := slices.IndexFunc(persons, func(p wire.Person) bool { return p.Name == name })
		if i < 0 {
			return g, nil
		}
		person = &persons[i]
		if findForeignKey(*person, own) != "" || hasOnlyTokens(*person) { // this may be someone else with the same name
			return g, errNameTaken(name, role)
		}
	}

	g.PlaneUser = person.Name
	g.BecomesLimited = role == wire.RoleLimited && person.Role != role
	if staysOwner(*person, role, demote) {
		g.Request.Role = wire.RoleOwner
	}

	if err := g.checkUserNotShared(v, name, *person, own); err != nil {
		return g, err
	}

	err := g.planDropsAndUnlock(v, *person)
	return g, err
}

// staysOwner reports whether a user remains an owner of the plane, whatever role the member list implies.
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

// hasOnlyTokens reports whether a plane user has tokens but no keys. Such a user still has access, but cannot be
// matched to a member by key.
func hasOnlyTokens(person wire.Person) bool {
	return len(person.Keys) == 0 && len(person.TokenNames) > 0
}

func errNameTaken(name, role string) error {
	steps := []remedy.Step{remedy.Remove("before you choose another name", "team", "rm", name).
		Destroying("that member's access")}
	if role != wire.RoleLimited { // a limited key would get that user's role
		steps = append(steps, remedy.Fix("if it is the same user, run this instead", "person", "key", "add", name, "FILE").WithPlaceholder())
	}
	return fault.New(fault.Refused, wire.CodeConflict, "the plane already has a user %s with different keys or tokens", name).WithSteps(steps...)
}

func toPlaneAccessKey(key wire.Signer, machines []teamdir.Machine) wire.AccessKey {
	if key.Limits == nil {
		return wire.AccessKey{PublicKey: key.PublicKey}
	}

	access := wire.AccessKey{PublicKey: key.PublicKey, ValidUntil: key.Limits.ValidUntil, ViewOnly: key.Limits.ViewOnly,
		PublishableReleases: key.Limits.PublishableReleases}
	if len(access.PublishableReleases) == 0 || len(key.Limits.OnMachineTags) == 0 {
		return access
	}

	for _, m := range machines {
		if key.IsValidOnMachine(m.AudienceKey) {
			access.ReleaseMachineIDs = append(access.ReleaseMachineIDs, m.ID)
		}
	}

	if len(access.ReleaseMachineIDs) == 0 { // an empty list would mean all machines
		access.PublishableReleases = nil
	}

	return access
}

// checkUserNotShared returns an error if the plane user may be shared with someone other than this member, whose access the
// grant would change too.
func (g *LoginGrant) checkUserNotShared(v *teamdir.View, name string, person wire.Person, own []string) error {
	others := slices.DeleteFunc(membersOfPlaneUser(v, person), func(member string) bool { return member == name })
	switch unknown := findForeignKey(person, own); {
	case len(others) > 0:
		return fault.New(fault.Refused, wire.CodeConflict, "%s and %s both log in to the plane as %s", name, others[0], person.Name).
			WithSteps(remedy.Inspect("remove one user's keys with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case unknown != "" && g.BecomesLimited:
		return fault.New(fault.Refused, wire.CodeConflict, "%s's key belongs to plane user %s, who also has key %s", name, person.Name, unknown).
			WithSteps(remedy.Inspect("remove one of the two with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case unknown != "" && wire.Outranks(g.Request.Role, person.Role):
		return fault.New(fault.Refused, wire.CodeConflict, "on the plane, %s also has the key %s, which is not in the team", person.Name, unknown).
			WithSteps(remedy.Fix("if that key is "+name+"'s too, run", "person", "role", person.Name, g.Request.Role))
	}

	return nil
}

// planDropsAndUnlock sets g.KeysToDrop and g.Unlock. It unlocks a user only if the lock came from an earlier removal from the team,
// and not if an owner locked the user for another reason.
func (g *LoginGrant) planDropsAndUnlock(v *teamdir.View, person wire.Person) error {
	hasFullRole := g.Request.Role != wire.RoleLimited
	for _, key := range person.Keys {
		_, listed := v.KeyHolder(key.Fingerprint)
		isLimited := listed != nil && listed.Limited
		hasReturned := slices.Contains(v.MemberList.ReturnedFingerprints, key.Fingerprint)
		switch {
		case isLimited && hasFullRole: // the limited key would log in with the full role
			g.KeysToDrop = append(g.KeysToDrop, key.Fingerprint)
		case !person.Locked:
			continue
		case listed == nil: // unlocking must not revive a key that the team does not have
			g.KeysToDrop = append(g.KeysToDrop, key.Fingerprint)
		case !hasReturned: // the team has never removed this key, so an owner has locked the user on purpose
			return errUserLocked(person.Name)
		}
	}

	g.Unlock = person.Locked
	return nil
}

func errUserLocked(person string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "%s is locked on the plane", person).WithSteps(remedy.Fix("", "person", "unlock", person))
}
