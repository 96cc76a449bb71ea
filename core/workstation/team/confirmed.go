package team

import (
	"maps"
	"slices"
	"sync"
	"time"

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

// whereUnconfirmed returns the machines that accept a removed key, or may accept it.
func (c confirmations) whereUnconfirmed(former teamlist.Former) FormerKey {
	key := FormerKey{Person: former.Name, Fingerprint: former.Fingerprint, Still: []string{}, Maybe: []string{}}
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == former.Fingerprint }
	rights := sync.OnceValue(func() []wire.Signer { return c.pastRights(former.Fingerprint) })
	for id, name := range c.names {
		report := c.reports[id]
		isTrustworthy := c.followsChain(report)
		hasRemoval := isTrustworthy && listRemoves(c.inForce, report.Team.List, former)
		switch {
		case slices.ContainsFunc(report.Signers, isKey):
			key.Still = append(key.Still, name)
		case !isTrustworthy: // the report may omit the key
			key.Maybe = append(key.Maybe, name)
		case !hasRemoval: // an earlier list could still give the machine the key
			if !neverCounted(rights(), c.addresses[id], report) {
				key.Maybe = append(key.Maybe, name)
			}
		case slices.Contains(c.inForce.Head.Kept, former.Fingerprint): // an administrator lets it stay in authorized_keys
		case slices.Contains(report.Team.Logins, former.Fingerprint):
			key.Logins = append(key.Logins, name)
		}
	}
	slices.Sort(key.Still)
	slices.Sort(key.Maybe)
	slices.Sort(key.Logins)
	return key
}

// pastRights returns the rights that a key has had in each list of the chain.
func (c confirmations) pastRights(fingerprint string) (rights []wire.Signer) {
	for _, list := range c.inForce.Lists() {
		if key, found := teamlist.FindKey(list.Keys(), fingerprint); found {
			rights = append(rights, key.Signer)
		}
	}
	return rights
}

// followsChain reports whether a machine's report is complete and signed, and names a list that this computer has.
func (c confirmations) followsChain(report wire.MachineSigners) bool {
	return c.inForce != nil && !report.Incomplete && report.Team != nil && c.inForce.Has(teamlist.Digest(report.Team.List))
}

// neverCounted reports whether no list has given a key a right on a machine, and the machine's signed report lacks the key.
// A report does not show a key's limits, so a key in it may have got a right from fleet signers add.
func neverCounted(rights []wire.Signer, address string, report wire.MachineSigners) bool {
	counts := func(key wire.Signer) bool {
		mayBeHere := address == "" || key.CountsOn(address) // without the address, --on cannot rule the machine out
		return mayBeHere && !key.ViewsOnly()
	}
	if len(rights) == 0 || slices.ContainsFunc(rights, counts) {
		return false
	}
	key := rights[0]
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == key.Fingerprint }
	return !slices.ContainsFunc(report.Signers, isKey) && !slices.Contains(report.Team.Logins, key.Fingerprint)
}

// unexplained returns the signers that a former member may have added. There are none before the team's first removal.
func (c confirmations) unexplained() (keys []UnexplainedKey) {
	if c.inForce == nil || len(c.inForce.Head.Former) == 0 {
		return nil
	}
	machines := map[string][]string{}
	for id, name := range c.names {
		for _, s := range c.reports[id].Signers {
			if !c.explains(s) {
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

// explains reports whether the list accounts for a signer of a machine.
func (c confirmations) explains(signer wire.ReportedSigner) bool {
	head := c.inForce.Head
	key, isListed := teamlist.FindKey(c.inForce.Keys, signer.Fingerprint)
	switch {
	case head.IsFormer(signer.Fingerprint): // whereUnconfirmed reports it
		return true
	case slices.Contains(head.Kept, signer.Fingerprint): // an administrator has decided to leave it
		return true
	}
	return isListed && !isWidened(key.Kind(), signer.Kind)
}

// otherSide returns the machines that have a list which this computer lacks.
func (c confirmations) otherSide() (machines []string) {
	for id, name := range c.names {
		if team := c.reports[id].Team; team != nil && c.inForce != nil && !c.inForce.Has(teamlist.Digest(team.List)) {
			machines = append(machines, name)
		}
	}
	slices.Sort(machines)
	return machines
}

// whereAccepted is whereUnconfirmed for a team without a chain. It relies on the age of each report.
func whereAccepted(former teamlist.Former, names map[string]string, reports map[string]wire.MachineSigners, now time.Time) FormerKey {
	key := FormerKey{Person: former.Name, Fingerprint: former.Fingerprint, Still: []string{}, Maybe: []string{}}
	isKey := func(signer wire.ReportedSigner) bool { return signer.Fingerprint == former.Fingerprint }
	for id, name := range names {
		report := reports[id]
		isFromAfterRemoval := report.AgeS != nil && *report.AgeS <= now.Sub(former.At).Seconds()
		switch {
		case slices.ContainsFunc(report.Signers, isKey):
			key.Still = append(key.Still, name)
		case report.Incomplete, !isFromAfterRemoval:
			key.Maybe = append(key.Maybe, name)
		}
	}
	slices.Sort(key.Still)
	slices.Sort(key.Maybe)
	return key
}
