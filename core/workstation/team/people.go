package team

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/teamdir"
)

// The plane verifies no list, so an administrator's fleet sets its people. A person there is matched to a member by key, and
// never by name alone. Anybody can add a public key to their own account, so such a key matches only once it has logged in.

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

// holds reports whether a person has shown to have one of these keys of the member with this name.
func holds(person wire.Person, member string, fingerprints []string) bool {
	return slices.ContainsFunc(person.Keys, func(k wire.PersonKey) bool {
		shown := k.LastUsed != nil || len(k.AddedWith) == 0 || person.Name == member
		return shown && slices.Contains(fingerprints, k.Fingerprint)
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
		if holds(person, member.Name, fingerprintsOf(member)) {
			names = append(names, member.Name)
		}
	}
	return names
}

// personOf returns a member's person at the plane, or nil.
func personOf(member teamdir.Person, persons []wire.Person) *wire.Person {
	for i, person := range persons {
		if holds(person, member.Name, fingerprintsOf(member)) {
			return &persons[i]
		}
	}
	return nil
}

// strangeKey returns a key of the person that neither is one of these nor was added with one, or "".
func strangeKey(person wire.Person, own []string) string {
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

// PlanGrant decides about one member. An owner stays one, unless "demote" is true or the member is limited.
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
		if strangeKey(*person, own) != "" || len(person.Keys) == 0 && len(person.Tokens) > 0 {
			return g, errNamesake(name, role)
		}
	}
	g.Person = person.Name
	g.Limits = role == wire.RoleLimited && person.Role != role
	if person.Role == wire.RoleOwner && role == wire.RoleOperator && !demote && !person.Locked {
		g.Request.Role = wire.RoleOwner
	}
	if err := g.checkRole(v, name, *person, own); err != nil {
		return g, err
	}
	err := g.planDrops(v, *person)
	return g, err
}

func errNamesake(name, role string) error {
	steps := []remedy.Step{remedy.Remove("before you choose another name", "team", "rm", name).
		Destroying("that member's access")}
	if role != wire.RoleLimited { // a limited key would get that person's role
		steps = append(steps, remedy.Fix("if it is the same person, run instead", "person", "key", "add", name, "FILE").WithPlaceholder())
	}
	return fault.New(fault.Refused, wire.CodeConflict, "the plane has a person %s with other keys or tokens", name).WithSteps(steps...)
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
	if len(access.Machines) == 0 { // that would mean all
		access.Releases = nil
	}
	return access
}

// checkRole refuses a change of the role that would reach somebody else's key.
func (g *Grant) checkRole(v *teamdir.View, name string, person wire.Person, own []string) error {
	others := slices.DeleteFunc(membersAt(v, person), func(member string) bool { return member == name })
	switch strange := strangeKey(person, own); {
	case len(others) > 0:
		return fault.New(fault.Refused, wire.CodeConflict, "%s and %s both log in to the plane as %s", name, others[0], person.Name).
			WithSteps(remedy.Look("remove the keys of one of them with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case strange != "" && g.Limits:
		return fault.New(fault.Refused, wire.CodeConflict, "%s's key logs in to the plane as %s, who also has the key %s", name, person.Name, strange).
			WithSteps(remedy.Look("remove one of the two with fleet person key rm; to list them, run", "person", "key", "ls", person.Name))
	case strange != "" && wire.Outranks(g.Request.Role, person.Role):
		return fault.New(fault.Refused, wire.CodeConflict, "%s at the plane also has the key %s, which the team does not know", person.Name, strange).
			WithSteps(remedy.Fix("if that key is "+name+"'s too, run", "person", "role", person.Name, g.Request.Role))
	}
	return nil
}

// planDrops sets Drop and Unlock. It ends only a lock that a removal from the team can explain.
func (g *Grant) planDrops(v *teamdir.View, person wire.Person) error {
	for _, key := range person.Keys {
		_, listed := v.Holder(key.Fingerprint)
		switch {
		case listed == nil && person.Locked, listed != nil && listed.Limited && g.Request.Role != wire.RoleLimited:
			g.Drop = append(g.Drop, key.Fingerprint)
		case person.Locked && !slices.Contains(v.List.Returned, key.Fingerprint):
			return errLocked(person.Name)
		}
	}
	g.Unlock = person.Locked
	return nil
}

func errLocked(person string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "the plane has locked %s", person).WithSteps(remedy.Fix("", "person", "unlock", person))
}

func (g Grant) apply(ctx context.Context, out Printer, client *planeclient.Client) error {
	for _, fingerprint := range g.Drop {
		if _, err := client.RemoveKey(ctx, g.Person, fingerprint); err != nil {
			return err
		}
	}
	did, err := client.SetAccess(ctx, g.Person, g.Request)
	if err != nil {
		return err
	}
	noteAll(out, "the plane has ended these keys and tokens of "+g.Person+":", slices.Concat(g.Drop, did.Keys, did.Tokens))
	if g.Unlock {
		_, err = client.UnlockPerson(ctx, g.Person)
	}
	return err
}

func planGrant(s Session, name string, persons []wire.Person, demote bool) (Grant, error) {
	machines, err := s.Dirs.TeamMachines(s.Plane.Team())
	if err != nil {
		return Grant{}, err
	}
	return PlanGrant(s.Plane.Team(), machines, name, persons, demote)
}

func takesAccess(ctx context.Context, client *planeclient.Client) (bool, error) {
	version, err := client.Version(ctx)
	return slices.Contains(version.Features, wire.FeatureAccess), err
}

// GiveAccess lets a member's keys log in to the plane. The result is empty, unless an older plane or a team that is not
// upgraded needs an invitation for that.
func GiveAccess(ctx context.Context, s Session, client *planeclient.Client, name string) (planeInvitation secret.Text, err error) {
	persons, err := client.Persons(ctx)
	if err != nil {
		return secret.Text{}, err
	}
	g, err := planGrant(s, name, persons.Persons, false)
	if err != nil {
		return secret.Text{}, err
	}
	limited := g.Request.Role == wire.RoleLimited
	switch direct, err := takesAccess(ctx, client); {
	case err != nil:
		return secret.Text{}, err
	case direct && (s.Plane.Team().Mode().IsUpgraded() || limited):
		return secret.Text{}, g.apply(ctx, s, client)
	case limited:
		return secret.Text{}, tooold.Plane("for the login of a limited key")
	case g.Unlock:
		return secret.Text{}, errLocked(g.Person)
	}
	invited, err := client.Invite(ctx, wire.PersonRequest{Name: g.Person, Role: g.Request.Role})
	return secret.Of(invited.Invitation), err
}

// UpdateAccess makes the plane follow the list for a member who can log in already. It does nothing for others.
// "demote" means that the command has taken the role of an administrator away, or has limited a full key.
func UpdateAccess(ctx context.Context, s Session, client *planeclient.Client, name string, demote bool) error {
	persons, err := client.Persons(ctx)
	logsIn := func(p wire.Person) bool { return !p.Locked && slices.Contains(membersAt(s.Plane.Team(), p), name) }
	if err != nil || !slices.ContainsFunc(persons.Persons, logsIn) {
		return err
	}
	g, err := planGrant(s, name, persons.Persons, demote)
	if g.Limits && !demote { // somebody may have given this limited key a wider login on purpose
		s.Notef("fleet: warning: %s's key is limited, but its login at the plane is not; to limit that too, add --invite %s", name, NewInviteFile(name))
		return nil
	}
	if err != nil || g.Unlock {
		return err
	}
	if direct, err := takesAccess(ctx, client); !direct {
		return cmp.Or[error](err, tooold.Plane("for roles that follow the team's list"))
	}
	return g.apply(ctx, s, client)
}

// IsLeaver reports whether a person at the plane is the member who has left the team, and no other member.
func IsLeaver(v *teamdir.View, name string, person wire.Person) bool {
	if v.List.Member(name) != nil || len(membersAt(v, person)) > 0 {
		return false
	}
	former := (&Removal{Name: name}).FormerKeys(v)
	if len(person.Keys) == 0 { // a person can remove her last key, and keep her tokens
		return person.Name == name
	}
	stays := func(key wire.PersonKey) bool { return !GoesWith(v, key, former...) }
	return holds(person, name, former) || !slices.ContainsFunc(person.Keys, stays)
}

// MayBeLeaver reports whether a person for whom IsLeaver is false could still be the member who has left. An administrator
// settles that by locking the person, or by keeping one of the person's keys.
func MayBeLeaver(v *teamdir.View, name string, person wire.Person) bool {
	isKept := func(key wire.PersonKey) bool { return slices.Contains(v.List.Kept, key.Fingerprint) }
	if v.List.Member(name) != nil || person.Locked || slices.ContainsFunc(person.Keys, isKept) {
		return false
	}
	return person.Name == name || holds(person, name, (&Removal{Name: name}).FormerKeys(v)) || len(person.Keys) == 0 && len(person.Tokens) > 0
}
