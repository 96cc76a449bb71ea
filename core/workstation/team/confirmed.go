package team

import (
	"maps"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// UnexplainedSigner is a signer that is not in the team, or has more rights than the team gives it.
type UnexplainedSigner struct {
	Fingerprint string   `json:"fingerprint"` // the key's fingerprint, as ssh-keygen -l prints it
	Machines    []string `json:"machines"`    // the names of the machines that accept the key
}

// signerAudit checks whether removed keys are really gone, by comparing the machines' signed reports with the team's
// member lists (R49).
type signerAudit struct {
	listsInForce          *teamlist.Membership           // nil if it is unclear which member list is current
	machineNamesByID      map[string]string              // by ID
	audienceKeysOfLagging map[string]string              // orderformat.AudienceKey strings by ID, only for machines without the latest member list
	reportsByMachine      map[string]wire.MachineSigners // by ID; Team is nil unless the machine has signed it
}

// listContainsRemoval reports whether the member list with this digest is in the team's chain and contains the given removal.
func listContainsRemoval(inForce *teamlist.Membership, digest string, former teamlist.FormerKey) bool {
	if inForce == nil {
		return false
	}
	// A key can have been removed, added and removed again, and only the last removal counts.
	isIt := func(f teamlist.FormerKey) bool {
		return f.Fingerprint == former.Fingerprint && f.RemovedAt.Equal(former.RemovedAt)
	}
	list := inForce.List(teamlist.Digest(digest))
	return list != nil && slices.ContainsFunc(list.FormerKeys, isIt)
}

// removalStatus returns the machines that still accept a removed key, or have not proved that they dropped it.
func (a signerAudit) removalStatus(former teamlist.FormerKey) LingeringKey {
	key := LingeringKey{Person: former.MemberName, Fingerprint: former.Fingerprint, StillAcceptedBy: []string{}, MaybeAcceptedBy: []string{}}
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == former.Fingerprint }
	rights := sync.OnceValue(func() []wire.Signer { return a.pastRights(former.Fingerprint) })
	for id, name := range a.machineNamesByID {
		report := a.reportsByMachine[id]
		isTrustworthy := a.isReliableReport(report)
		hasRemoval := isTrustworthy && listContainsRemoval(a.listsInForce, report.TeamReport.MemberListDigest, former)
		switch {
		case slices.ContainsFunc(report.Signers, isKey):
			key.StillAcceptedBy = append(key.StillAcceptedBy, name)
		case !isTrustworthy: // the report may omit the key
			key.MaybeAcceptedBy = append(key.MaybeAcceptedBy, name)
		case !hasRemoval: // an earlier list could still give the machine the key
			if !neverHadAccess(rights(), a.audienceKeysOfLagging[id], report) {
				key.MaybeAcceptedBy = append(key.MaybeAcceptedBy, name)
			}
		case slices.Contains(a.listsInForce.CurrentList.KeptOutsideKeys, former.Fingerprint): // an administrator lets it stay in authorized_keys
		case slices.Contains(report.TeamReport.FormerKeysWithLogins, former.Fingerprint):
			key.MachinesWithSSHLogins = append(key.MachinesWithSSHLogins, name)
		}
	}

	slices.Sort(key.StillAcceptedBy)
	slices.Sort(key.MaybeAcceptedBy)
	slices.Sort(key.MachinesWithSSHLogins)
	return key
}

// pastRights returns a key's rights in every member list that ever contained it.
func (a signerAudit) pastRights(fingerprint string) (rights []wire.Signer) {
	for _, list := range a.listsInForce.Lists() {
		if key, found := teamlist.FindKey(list.Keys(), fingerprint); found {
			rights = append(rights, key.Signer)
		}
	}
	return rights
}

// isReliableReport reports whether a machine's report can be relied on: it lists all signers, the machine signed it, and it
// names a member list that this workstation knows.
func (a signerAudit) isReliableReport(report wire.MachineSigners) bool {
	if a.listsInForce == nil || report.Incomplete || report.TeamReport == nil {
		return false
	}
	return a.listsInForce.IsCurrentOrAncestor(teamlist.Digest(report.TeamReport.MemberListDigest))
}

// neverHadAccess reports whether a removed key never had access to a machine, for example because --on excluded that
// machine. Such a machine need not confirm the removal.
//
// The key must also be absent from the machine's report. Reports omit a key's limits, so a key that appears there may
// have been given access with fleet signers add.
func neverHadAccess(rights []wire.Signer, address string, report wire.MachineSigners) bool {
	counts := func(key wire.Signer) bool {
		mayBeHere := address == "" || key.IsValidOnMachine(address) // --on identifies machines by audience, so assume a match if that is unknown
		return mayBeHere && !key.IsViewOnly()
	}
	if len(rights) == 0 || slices.ContainsFunc(rights, counts) {
		return false
	}
	key := rights[0]
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == key.Fingerprint }
	return !slices.ContainsFunc(report.Signers, isKey) && !slices.Contains(report.TeamReport.FormerKeysWithLogins, key.Fingerprint)
}

// unexplainedKeys returns the machines' signers that the member list does not account for. A removed member may have added
// them to keep access. It returns nothing if the team has never removed a key.
func (a signerAudit) unexplainedKeys() (keys []UnexplainedSigner) {
	if a.listsInForce == nil || len(a.listsInForce.CurrentList.FormerKeys) == 0 {
		return nil
	}

	machines := map[string][]string{}
	for id, name := range a.machineNamesByID {
		for _, s := range a.reportsByMachine[id].Signers {
			if !a.listAccountsFor(s) {
				machines[s.Fingerprint] = append(machines[s.Fingerprint], name)
			}
		}
	}

	for _, fingerprint := range slices.Sorted(maps.Keys(machines)) {
		slices.Sort(machines[fingerprint])
		keys = append(keys, UnexplainedSigner{fingerprint, machines[fingerprint]})
	}

	return keys
}

// listAccountsFor reports whether the member list accounts for one of a machine's signers.
func (a signerAudit) listAccountsFor(signer wire.ReportedSigner) bool {
	head := a.listsInForce.CurrentList
	key, isListed := teamlist.FindKey(a.listsInForce.Keys, signer.Fingerprint)
	switch {
	case head.IsFormerKey(signer.Fingerprint): // removalStatus already reports removed keys
		return true
	case slices.Contains(head.KeptOutsideKeys, signer.Fingerprint): // an administrator let the key stay, with fleet team sync --keep
		return true
	}
	return isListed && !grantsMoreThanListed(key.Kind(), signer.Kind)
}

// machinesWithUnknownList returns the machines that report a member list that this workstation does not know.
func (a signerAudit) machinesWithUnknownList() (machines []string) {
	for id, name := range a.machineNamesByID {
		if team := a.reportsByMachine[id].TeamReport; team != nil && a.listsInForce != nil &&
			!a.listsInForce.IsCurrentOrAncestor(teamlist.Digest(team.MemberListDigest)) {
			machines = append(machines, name)
		}
	}
	slices.Sort(machines)
	return machines
}

// machinesAcceptingKey returns the machines that still accept a removed key or might, for a team without a chain. Such
// machines do not report which member list they have, so it trusts any complete report that is newer than the removal.
func machinesAcceptingKey(former teamlist.FormerKey, names map[string]string, reports map[string]wire.MachineSigners, now time.Time) LingeringKey {
	key := LingeringKey{Person: former.MemberName, Fingerprint: former.Fingerprint, StillAcceptedBy: []string{}, MaybeAcceptedBy: []string{}}
	isKey := func(signer wire.ReportedSigner) bool { return signer.Fingerprint == former.Fingerprint }
	for id, name := range names {
		report := reports[id]
		isFromAfterRemoval := report.CheckInAgeS != nil && *report.CheckInAgeS <= now.Sub(former.RemovedAt).Seconds()
		switch {
		case slices.ContainsFunc(report.Signers, isKey):
			key.StillAcceptedBy = append(key.StillAcceptedBy, name)
		case report.Incomplete, !isFromAfterRemoval:
			key.MaybeAcceptedBy = append(key.MaybeAcceptedBy, name)
		}
	}

	slices.Sort(key.StillAcceptedBy)
	slices.Sort(key.MaybeAcceptedBy)
	return key
}
