package team

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Access describes what one key, user or token can do, on which machines, and until when.
type Access struct {
	HolderName string `json:"name"` // the name of the user or token
	// Role is one of "administrator", "member", "limited", "viewer", "signer", "person" and "token". The last three are
	// access from outside the member list: a key on a machine, a login at the plane, and a token.
	Role           string    `json:"role"`
	InMemberList   bool      `json:"listed"`         // true if the member list has the key
	KeyFingerprint string    `json:"key,omitempty"`  // a fingerprint
	MayDo          string    `json:"may"`            // what the holder may do, in words
	Until          wire.Time `json:"until,omitzero"` // when the access expires; absent if it does not
	// Everywhere is true for a key in the member list that is not restricted with --on. For a restricted key or a "signer",
	// Machines names the machines that it has access to. A "person" or "token" has neither, because its access is to the plane.
	Everywhere bool     `json:"everywhere"`
	Machines   []string `json:"machines,omitempty"`
	// Selector is the label selector that was given with --on. It was resolved when the key was added, so
	// MatchesLackingAccess names the machines that match it now but on which the key has no access.
	Selector             string   `json:"selector,omitempty"`
	MatchesLackingAccess []string `json:"lacking,omitempty"`
	// UngrantedReplacements names the machines without the key that replaced one which --on named. RegrantCommand is the
	// command that moves the access to them.
	UngrantedReplacements []string `json:"-"`
	RegrantCommand        string   `json:"-"`
	// OlderAgentMachines names the machines that refuse the key's orders because their agents are too old to enforce its
	// limits.
	OlderAgentMachines []string `json:"older_agents,omitempty"`
	// PlanePerson and PlaneRole are the user and role that the key logs in as at the plane. They are empty if the key has no
	// login, or if the caller may not list users.
	PlanePerson string `json:"person,omitempty"`
	PlaneRole   string `json:"plane_role,omitempty"` // the key's role at the plane, as in wire.Person.Role; absent like PlanePerson
}

// AccessRecords holds the plane's records of who has access: its users, its tokens and each machine's signers. A field is
// empty if the caller may not read it.
type AccessRecords struct {
	Persons           wire.Persons
	Tokens            []wire.Token
	SignersByMachine  map[string]wire.MachineSigners // by the ID of the machine
	OldAgentNamesByID map[string]string              // the names of the machines without wire.FeatureAccess, by ID
}

// ListAccess returns the access of each key in the member list, followed by any signers, logins and tokens that exist
// outside the list.
func ListAccess(v *teamdir.View, machines []teamdir.Machine, r AccessRecords, now time.Time) (all []Access) {
	machines, _ = MachineScope{}.Match(machines) // an empty selector is valid
	for _, member := range v.People {
		for _, key := range SignersOf(member) {
			a := accessOf(v, member, key)
			a.fillMachineCoverage(key, machines, r.OldAgentNamesByID)
			a.findUngrantedReplacements(key, machines)
			a.setPlaneUser(r.Persons.Persons)
			all = append(all, a)
		}
	}
	return slices.Concat(all, signersBeyondList(v, machines, r.SignersByMachine), unlistedPlaneAccess(v, r, now))
}

func accessOf(v *teamdir.View, member teamdir.Person, key wire.Signer) Access {
	_, listed := v.KeyHolder(key.Fingerprint)
	a := Access{HolderName: member.Name, Role: roleOf(member, *listed), InMemberList: true,
		KeyFingerprint: key.Fingerprint, MayDo: "run anything", Until: wire.Time{Time: key.ExpiresAt()}}
	if key.HasAllowlist() {
		a.MayDo = signerfile.DescribeRights(key)
	}
	return a
}

func (a *Access) fillMachineCoverage(key wire.Signer, machines []teamdir.Machine, older map[string]string) {
	a.Everywhere = len(limitsOf(key).OnMachineTags) == 0
	if !key.NeedsAccessFeature() || key.IsViewOnly() {
		return
	}

	for _, m := range machines {
		if !key.IsValidOnMachine(m.AudienceKey) {
			continue
		}
		if !a.Everywhere {
			a.Machines = append(a.Machines, m.DisplayName())
		}
		if older[m.ID] != "" {
			a.OlderAgentMachines = append(a.OlderAgentMachines, m.DisplayName())
		}
	}

	a.Selector = key.Limits.SourceSelector
	if a.Selector == "" {
		return
	}

	matching, _ := MachineScope{Selector: a.Selector}.Match(machines) // a malformed selector matches nothing
	for _, m := range matching {
		if !key.IsValidOnMachine(m.AudienceKey) {
			a.MatchesLackingAccess = append(a.MatchesLackingAccess, m.DisplayName())
		}
	}
}

// findUngrantedReplacements does for a key that is limited by names what MatchesLackingAccess does for a selector.
func (a *Access) findUngrantedReplacements(key wire.Signer, machines []teamdir.Machine) {
	if a.Everywhere || a.Selector != "" {
		return
	}

	inScope := scopedMachineNames(key, machines)
	for _, m := range machines {
		if slices.Contains(inScope, m.Name) && !key.IsValidOnMachine(m.AudienceKey) {
			a.UngrantedReplacements = append(a.UngrantedReplacements, m.DisplayName())
		}
	}

	if a.UngrantedReplacements != nil {
		a.RegrantCommand = RegrantCommand(a.HolderName, key, machines)
	}
}

// scopedMachineNames returns the names of the machines that a key has access to, or of their replacements.
func scopedMachineNames(key wire.Signer, machines []teamdir.Machine) (names []string) {
	for _, m := range machines {
		if !m.Deleted && key.IsValidOnMachine(m.AudienceKey) {
			names = append(names, cmp.Or(m.Labels[naming.ReplacedByLabel], m.DisplayName()))
		}
	}
	return names
}

// RegrantCommand returns the command that moves the access of a key with --on from replaced machines to their replacements.
func RegrantCommand(member string, key wire.Signer, machines []teamdir.Machine) string {
	on := cmp.Or(key.Limits.SourceSelector, strings.Join(nameset.FoldIntoRanges(scopedMachineNames(key, machines)), ","))
	return printable.ShellCommand("fleet", "team", "add", member, "--key", key.Fingerprint, "--keep-limits", "--on", on)
}

func (a *Access) setPlaneUser(persons []wire.Person) {
	for _, person := range persons {
		if !person.Locked && hasLoginKey(person, a.KeyFingerprint) {
			a.PlanePerson = person.Name
			a.PlaneRole = person.Role
		}
	}
}

// signersBeyondList returns the keys that have more rights on some machine than the member list gives them.
func signersBeyondList(v *teamdir.View, machines []teamdir.Machine, reports map[string]wire.MachineSigners) []Access {
	found := map[wire.ReportedSigner]Access{}
	listed := v.MemberList.Keys()
	names := v.NamesByFingerprint()
	for _, m := range machines {
		for _, s := range reports[m.ID].Signers {
			key, _ := teamlist.FindKey(listed, s.Fingerprint)
			if holder, _ := v.KeyHolder(s.Fingerprint); holder != nil && !grantsMoreThanListed(key.Kind(), s.Kind) {
				continue
			}

			end := reports[m.ID].ValidUntilByKey[s.Fingerprint]
			a, seen := found[s]
			if !seen {
				a = Access{HolderName: names[s.Fingerprint], Role: "signer", KeyFingerprint: s.Fingerprint, MayDo: "run anything", Until: end}
			}
			if s.Kind == wire.SignerLimited {
				a.MayDo = "what the machine allows"
			}

			a.Until = laterExpiry(a.Until, end)
			a.Machines = append(a.Machines, m.DisplayName())
			found[s] = a
		}
	}

	return slices.SortedFunc(maps.Values(found), func(a, b Access) int {
		return cmp.Or(cmp.Compare(a.KeyFingerprint, b.KeyFingerprint), nameset.CompareNatural(a.Machines[0], b.Machines[0]))
	})
}

// grantsMoreThanListed reports whether a machine gives a key more rights than the member list does.
func grantsMoreThanListed(listed, reported wire.SignerKind) bool {
	narrowestFirst := []wire.SignerKind{wire.SignerLimited, wire.SignerOrdersOnly, wire.SignerFull}
	return slices.Index(narrowestFirst, reported) > slices.Index(narrowestFirst, listed)
}

// laterExpiry returns the later of two expiry times. The zero time means "never expires".
func laterExpiry(a, b wire.Time) wire.Time {
	if expiryGain(a.Time, b.Time) == "" {
		return a
	}
	return b
}

// unlistedPlaneAccess returns the access at the plane that is outside the member list: login keys that belong to no member,
// open invitations, and unexpired tokens.
func unlistedPlaneAccess(v *teamdir.View, r AccessRecords, now time.Time) (all []Access) {
	for _, p := range r.Persons.Persons {
		for _, key := range p.Keys {
			if holder, _ := v.KeyHolder(key.Fingerprint); holder == nil && !p.Locked {
				all = append(all, Access{HolderName: p.Name, Role: "person", KeyFingerprint: key.Fingerprint,
					MayDo: "log in", PlanePerson: p.Name, PlaneRole: p.Role})
			}
		}
	}

	for _, i := range r.Persons.Invitations {
		all = append(all, Access{HolderName: i.Name, Role: "person", MayDo: "use an invitation", Until: i.ExpiresAt, PlanePerson: i.Name, PlaneRole: i.Role})
	}

	for _, t := range r.Tokens {
		if now.Before(t.ExpiresAt.Time) {
			all = append(all, Access{HolderName: "token:" + t.Name, Role: "token", MayDo: strings.Join(t.Scopes, ", "),
				Until: t.ExpiresAt, PlanePerson: t.Owner})
		}
	}

	return all
}

// ExpiringKeys returns the keys that expire within two weeks, earliest first. v can be nil.
func ExpiringKeys(v *teamdir.View, now time.Time) (expiring []KeyExpiry) {
	if v == nil {
		return nil
	}
	for _, key := range v.MemberList.Keys() {
		if left := key.ExpiresAt().Sub(now); left > 0 && left <= wire.JobExpiryNotice {
			expiring = append(expiring, ExpiryOf(v, key))
		}
	}
	slices.SortStableFunc(expiring, func(a, b KeyExpiry) int { return a.Until.Compare(b.Until.Time) })
	return expiring
}

// KeyExpiry says when a member's key expires.
type KeyExpiry struct {
	MemberName     string    `json:"name"`  // the member who owns the key
	KeyFingerprint string    `json:"key"`   // a fingerprint
	Until          wire.Time `json:"until"` // when the key expires
	// OtherKeyExpiryDiffers is true if the member has another key with a different expiry, so that a command to extend this key
	// must name it.
	OtherKeyExpiryDiffers bool `json:"-"`
}

// ExpiryOf describes when a key in the member list expires. The key must have an expiry time.
func ExpiryOf(v *teamdir.View, key teamlist.Key) KeyExpiry {
	differs := func(other teamlist.Key) bool {
		return other.Comment == key.Comment && !other.ExpiresAt().Equal(key.ExpiresAt())
	}
	return KeyExpiry{key.Comment, key.Fingerprint, key.Limits.ValidUntil, slices.ContainsFunc(v.MemberList.Keys(), differs)}
}

// ExtendCommand returns the shell command that extends the key's validity until the given day.
func (k KeyExpiry) ExtendCommand(day time.Time) string {
	words := []string{"fleet", "team", "add", k.MemberName, "--until", day.Format(time.DateOnly)}
	if k.OtherKeyExpiryDiffers {
		words = append(words, "--key", k.KeyFingerprint)
	}
	return printable.ShellCommand(words...) + " && fleet team sync"
}
