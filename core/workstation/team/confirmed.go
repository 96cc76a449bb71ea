package team

import (
	"context"
	"maps"
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// UnexplainedKey is a signer that is not in the team, or has more rights than the team gives it.
type UnexplainedKey struct {
	Fingerprint string   `json:"fingerprint"`
	Machines    []string `json:"machines"`
}

// confirmations compares what machines have signed with a team's chain (R49).
type confirmations struct {
	inForce   *teamlist.InForce              // nil if this computer gives out no list
	names     map[string]string              // by ID
	addresses map[string]string              // for orders, by ID; only of machines that lack the latest list
	reports   map[string]wire.MachineSigners // by ID; Team is nil unless the machine has signed it
}

// listRemoves reports whether the digest names a list of the chain that has removed the key.
func listRemoves(inForce *teamlist.InForce, digest string, former teamlist.Former) bool {
	if inForce == nil {
		return false
	}
	// A key can have been removed, added and removed again, and only the last removal counts.
	isIt := func(f teamlist.Former) bool { return f.Fingerprint == former.Fingerprint && f.At.Equal(former.At) }
	list := inForce.List(teamlist.Digest(digest))
	return list != nil && slices.ContainsFunc(list.Former, isIt)
}

func (c confirmations) whereUnconfirmed(former teamlist.Former) FormerKey {
	key := FormerKey{Person: former.Name, Fingerprint: former.Fingerprint, Still: []string{}, Maybe: []string{}}
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == former.Fingerprint }
	rights := sync.OnceValue(func() []wire.Signer { return c.pastRights(former.Fingerprint) })
	for id, name := range c.names {
		report := c.reports[id]
		hasRemoval := report.Team != nil && listRemoves(c.inForce, report.Team.List, former)
		switch {
		case !hasRemoval && c.followsChain(report) && neverCounted(rights(), c.addresses[id], report):
		case slices.ContainsFunc(report.Signers, isKey):
			key.Still = append(key.Still, name)
		case report.Incomplete || !hasRemoval:
			key.Maybe = append(key.Maybe, name)
		case slices.Contains(report.Team.Logins, former.Fingerprint) && !slices.Contains(c.inForce.Head.Kept, former.Fingerprint):
			key.Logins = append(key.Logins, name)
		}
	}
	slices.Sort(key.Still)
	slices.Sort(key.Maybe)
	slices.Sort(key.Logins)
	return key
}

// pastRights returns a key as each list of the chain has had it.
func (c confirmations) pastRights(fingerprint string) (rights []wire.Signer) {
	for _, list := range c.inForce.Lists() {
		if key, found := teamlist.FindKey(list.Keys(), fingerprint); found {
			rights = append(rights, key.Signer)
		}
	}
	return rights
}

// followsChain reports whether a machine has signed all its signers, together with a list of the chain.
func (c confirmations) followsChain(report wire.MachineSigners) bool {
	return c.inForce != nil && !report.Incomplete && report.Team != nil && c.inForce.Has(teamlist.Digest(report.Team.List))
}

// neverCounted reports whether no list has given a key a right on a machine, and the machine's signed report lacks the key.
// A report does not show a key's limits, so a key in it may have got a right from fleet signers add.
func neverCounted(rights []wire.Signer, address string, report wire.MachineSigners) bool {
	counts := func(key wire.Signer) bool { return !key.ViewsOnly() && (address == "" || key.CountsOn(address)) }
	if len(rights) == 0 || slices.ContainsFunc(rights, counts) {
		return false
	}
	key := rights[0]
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == key.Fingerprint }
	return !slices.ContainsFunc(report.Signers, isKey) && !slices.Contains(report.Team.Logins, key.Fingerprint)
}

// unexplained returns nothing before the team's first removal.
func (c confirmations) unexplained() (keys []UnexplainedKey) {
	if c.inForce == nil || len(c.inForce.Head.Former) == 0 {
		return nil
	}
	head := c.inForce.Head
	machines := map[string][]string{}
	for id, name := range c.names {
		for _, s := range c.reports[id].Signers {
			key, counts := teamlist.FindKey(c.inForce.Keys, s.Fingerprint)
			widened := isWidened(key.Kind(), s.Kind)
			if (!counts || widened) && !head.IsFormer(s.Fingerprint) && !slices.Contains(head.Kept, s.Fingerprint) {
				machines[s.Fingerprint] = append(machines[s.Fingerprint], name)
			}
		}
	}
	for _, fingerprint := range slices.Sorted(maps.Keys(machines)) {
		slices.Sort(machines[fingerprint])
		keys = append(keys, UnexplainedKey{fingerprint, machines[fingerprint]})
	}
	return keys
}

func (c confirmations) otherSide() (machines []string) {
	for id, name := range c.names {
		if team := c.reports[id].Team; team != nil && c.inForce != nil && !c.inForce.Has(teamlist.Digest(team.List)) {
			machines = append(machines, name)
		}
	}
	slices.Sort(machines)
	return machines
}

// Keep writes a list that leaves these keys where they are. That gives them no right.
func Keep(ctx context.Context, s Session, fingerprints []string) error {
	if err := s.Plane.Team().Mode().RequireChain("--keep"); err != nil {
		return err
	}
	editor, err := Edit(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	list := editor.Accepted.View.List.Clone()
	before := len(list.Kept)
	for _, fingerprint := range fingerprints {
		if !slices.Contains(list.Kept, fingerprint) {
			list.Kept = append(list.Kept, fingerprint)
		}
	}
	if len(list.Kept) == before {
		return nil
	}
	if err := editor.ReplaceList(ctx, list); err != nil {
		return err
	}
	s.Notef("list %d keeps the keys%s", list.Number+1, WithGit(s.Plane.Team(), "; commit the directory"))
	return nil
}
