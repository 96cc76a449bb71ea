package team

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// unsignedChangeWindow is how long after a login the plane accepts a change of rights without a signature.
const unsignedChangeWindow = 10 * time.Minute

// Trail follows stolen keys through the plane's audit log.
//
// Invariant: it has every right that those keys granted after the theft, directly or through a key that they let in, unless another
// key has made its own decision about that right since. Undoing a trail widens nobody's access.
type Trail struct {
	team       *teamdir.View
	since      time.Time
	isStolen   map[string]bool      // by fingerprint
	lastLogin  map[string]time.Time // by actor, with a stolen key
	invited    map[string]bool      // users whose last invitation came from a stolen key
	admitted   map[string]bool      // users whom a stolen key created or unlocked
	formerRole map[string]string    // by user
	tokens     map[string]bool

	// OthersInvited names the users who appeared or got a key after the theft, without a stolen key. Their invitation may have been on the laptop.
	OthersInvited []string
}

// NewTrail returns the trail of keys that were stolen at a time.
func NewTrail(v *teamdir.View, fingerprints []string, since time.Time) *Trail {
	t := &Trail{team: v, since: since, isStolen: map[string]bool{}, lastLogin: map[string]time.Time{}, invited: map[string]bool{},
		admitted: map[string]bool{}, formerRole: map[string]string{}, tokens: map[string]bool{}}
	for _, fingerprint := range fingerprints {
		t.isStolen[fingerprint] = true
	}
	return t
}

// ReadTrail returns the trail that the plane's log has now.
func ReadTrail(ctx context.Context, client *planeclient.Client, v *teamdir.View, fingerprints []string, since time.Time) (*Trail, error) {
	t := NewTrail(v, fingerprints, since)
	_, err := client.EachAuditEntry(ctx, planeclient.AuditFilter{Since: since.Add(-unsignedChangeWindow)}, func(e wire.AuditEntry, _ int) error {
		t.Add(e)
		return nil
	})
	return t, err
}

// Add takes the log's entries in order.
func (t *Trail) Add(e wire.AuditEntry) {
	_, name, _ := strings.Cut(e.Subject, ":")
	if e.Action == "person.login" && t.isStolen[e.Detail["key"]] {
		t.lastLogin[e.Actor] = e.At.Time
	}
	if e.At.Before(t.since) {
		return
	}

	switch isThiefs := t.isThiefs(e, name); e.Action {
	case "person.invite":
		t.invited[name] = isThiefs
	case "person.unlock":
		t.admitted[name] = isThiefs
	case "person.create":
		t.admitted[name] = isThiefs
		if !isThiefs {
			t.OthersInvited = append(t.OthersInvited, name)
		}
	case "person.key_add":
		if key := (wire.PersonKey{Fingerprint: e.Detail["key"]}); isThiefs && !t.isAccepted(key) {
			t.isStolen[key.Fingerprint] = true
		} else if !isThiefs && e.Detail["invited_by"] != "" && !slices.Contains(t.OthersInvited, name) {
			t.OthersInvited = append(t.OthersInvited, name)
		}
	case "token.create":
		t.tokens[name] = isThiefs
	case "person.role":
		if !isThiefs {
			delete(t.formerRole, name)
		} else if t.formerRole[name] == "" {
			t.formerRole[name] = cmp.Or(e.Detail["from"], wire.RoleMember) // an invitation does not record the role that it raises
		}
	}
}

func (t *Trail) isThiefs(e wire.AuditEntry, subject string) bool {
	if key := cmp.Or(e.Detail["signed_by"], e.Detail["login_key"]); key != "" {
		return t.isStolen[key]
	}

	redeemsInvitation := e.Actor == e.Subject && e.Detail["invited_by"] != ""
	hasRecentLogin := !t.lastLogin[e.Actor].IsZero() && e.At.Sub(t.lastLogin[e.Actor]) <= unsignedChangeWindow // older planes name no key
	wasInvitedByThief := redeemsInvitation && t.invited[subject]
	return wasInvitedByThief || hasRecentLogin
}

// Undo is what the plane still grants because of a trail.
type Undo struct {
	Lock        []wire.Person
	RemoveKeys  map[string][]string // fingerprints, by user
	LowerRoles  map[string]string   // the former role, by user
	Tokens      []string
	Invitations []string // names of the invited users
}

// IsEmpty reports whether nothing is left to undo.
func (u Undo) IsEmpty() bool {
	return len(u.Lock)+len(u.RemoveKeys)+len(u.LowerRoles)+len(u.Tokens)+len(u.Invitations) == 0
}

// isAccepted reports whether the team vouches for a key, although it has discarded the thief's changes.
func (t *Trail) isAccepted(key wire.PersonKey) bool {
	holder, _ := t.team.KeyHolder(key.Fingerprint)
	return holder != nil || slices.Contains(t.team.MemberList.KeptOutsideKeys, key.Fingerprint)
}

// Plan compares the trail with the plane's users. It spares the keys that the team has accepted, and their holders.
func (t *Trail) Plan(now wire.Persons) Undo {
	u := Undo{RemoveKeys: map[string][]string{}, LowerRoles: map[string]string{}}
	for _, p := range now.Persons {
		former := t.formerRole[p.Name]
		isRaised := former != "" && wire.Outranks(p.Role, former)
		switch {
		case p.Locked:
			continue
		case t.admitted[p.Name] && !slices.ContainsFunc(p.Keys, t.isAccepted), isRaised && former == wire.RoleLimited:
			u.Lock = append(u.Lock, p)
			continue
		case isRaised:
			u.LowerRoles[p.Name] = former
		}

		for _, key := range p.Keys {
			if t.isStolen[key.Fingerprint] && !t.isAccepted(key) {
				u.RemoveKeys[p.Name] = append(u.RemoveKeys[p.Name], key.Fingerprint)
			}
		}
		u.Tokens = append(u.Tokens, slices.DeleteFunc(slices.Clone(p.TokenNames), func(name string) bool { return !t.tokens[name] })...)
	}

	for _, i := range now.Invitations {
		if t.invited[i.Name] {
			u.Invitations = append(u.Invitations, i.Name)
		}
	}
	return u
}

// Apply undoes everything except Undo.Lock, which needs more than the plane.
func (u Undo) Apply(ctx context.Context, out Printer, client *planeclient.Client) error {
	for _, name := range u.Invitations { // a new invitation replaces the open one, and nobody learns its secret
		if _, err := client.Invite(ctx, wire.PersonRequest{Name: name, Role: wire.RoleMember, InvitationExpiresS: 60}); err != nil {
			return err
		}
		out.Notef("revoked the invitation for %s at the plane", name)
	}

	for _, name := range u.Tokens {
		if _, err := client.DeleteToken(ctx, name); err != nil {
			return err
		}
		out.Notef("revoked the token %s at the plane", name)
	}

	for _, name := range slices.Sorted(maps.Keys(u.RemoveKeys)) {
		for _, fingerprint := range u.RemoveKeys[name] {
			if _, err := client.RemovePersonKey(ctx, name, fingerprint); err != nil && fault.CodeOf(err) != wire.CodeNotFound { // it left with its adder
				return err
			}
			out.Notef("removed the key %s of %s at the plane", fingerprint, name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(u.LowerRoles)) {
		if _, err := client.SetRole(ctx, name, u.LowerRoles[name]); err != nil {
			return err
		}
		out.Notef("gave %s the role %s again at the plane", name, u.LowerRoles[name])
	}
	return nil
}

// DescribePlaneLosses says what the removal will take away at the plane, if nothing changes until then. v is the team with the keys.
func (t *Theft) DescribePlaneLosses(ctx context.Context, client *planeclient.Client, v *teamdir.View) (lines []string, err error) {
	persons, err := client.Persons(ctx)
	if err != nil {
		return nil, err
	}

	leaving := t.AllKeys()
	after := &teamdir.View{MemberList: v.MemberList}
	for _, person := range v.People {
		person.Keys = slices.DeleteFunc(slices.Clone(person.Keys), func(key teamdir.Key) bool { return slices.Contains(leaving, key.Fingerprint) })
		after.People = append(after.People, person)
	}

	trail, err := ReadTrail(ctx, client, after, t.Keys, t.Since)
	if err != nil {
		return nil, err
	}

	undo := trail.Plan(persons)
	for _, p := range persons.Persons {
		isLeaving := func(key wire.PersonKey) bool { return slices.Contains(leaving, key.Fingerprint) }
		isDeparting := slices.ContainsFunc(p.Keys, isLeaving) && len(membersOfPlaneUser(after, p)) == 0
		isLetIn := slices.ContainsFunc(undo.Lock, func(locked wire.Person) bool { return locked.Name == p.Name })
		wasOnLaptop := slices.ContainsFunc(p.Keys, func(key wire.PersonKey) bool { return slices.Contains(t.LaptopKeys(), key.Fingerprint) })
		switch {
		case p.Locked:
		case isLetIn, isDeparting && wasOnLaptop:
			lines = append(lines, "lock "+p.Name+", and revoke their waiting orders, unused admissions and tokens: "+cmp.Or(strings.Join(p.TokenNames, ", "), "none"))
		case isDeparting: // a thief can add anyone's public key to the team, so a revert alone locks nobody
			lines = append(lines, "lock "+p.Name+", or ask you to if their login is older than the theft")
		}

		for _, key := range undo.RemoveKeys[p.Name] {
			if !isDeparting {
				lines = append(lines, "remove the login key "+key+" of "+p.Name)
			}
		}
		if role := undo.LowerRoles[p.Name]; role != "" {
			lines = append(lines, "give "+p.Name+" the role "+role+" again")
		}
	}

	for _, name := range undo.Tokens {
		lines = append(lines, "revoke the token "+name)
	}
	for _, name := range undo.Invitations {
		lines = append(lines, "revoke the invitation for "+name)
	}
	return lines, nil
}
