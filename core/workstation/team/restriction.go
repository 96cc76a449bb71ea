package team

import (
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// NewlyRestrictedKeys returns the fingerprints of a member's keys that can run anything now, but not under the next member
// list. That includes the keys that they added, which lose all access.
func NewlyRestrictedKeys(v *teamdir.View, member string, next *teamlist.Roster) (keys []string) {
	i := slices.IndexFunc(v.People, func(p teamdir.Person) bool { return p.Name == member })
	if i < 0 {
		return nil
	}

	listed := ListedKeys(next, member)
	for _, key := range v.People[i].Keys { // an added key follows the key that added it
		before, _ := teamlist.ParseSignerLine(key.SignerLine) // teamdir has checked the line
		after, isListed := teamlist.FindKey(listed, key.Fingerprint)
		lapses := !isListed && slices.Contains(keys, key.AddedWithFingerprint)
		endsUpRestricted := after.HasAllowlist() || lapses
		if !before.HasAllowlist() && endsUpRestricted {
			keys = append(keys, key.Fingerprint)
		}
	}
	return keys
}

// PlaneUserNames returns the names of a member's users at the plane.
func PlaneUserNames(v *teamdir.View, persons []wire.Person, member string) (names []string) {
	for _, person := range persons {
		if slices.Contains(membersOfPlaneUser(v, person), member) {
			names = append(names, person.Name)
		}
	}
	return names
}

// UnappliedRestriction is a key that the team has restricted, but that can still run anything on some machines.
type UnappliedRestriction struct {
	Person               string   `json:"person"`      // the user who owns the key
	Fingerprint          string   `json:"fingerprint"` // the key's fingerprint, as ssh-keygen -l prints it
	UnrestrictedMachines []string `json:"machines"`    // the names of the machines that still give the key full access
}

// unappliedRestrictions returns the restrictions that machines have not applied, according to their last reports.
func (a signerAudit) unappliedRestrictions() (open []UnappliedRestriction) {
	if a.listsInForce == nil {
		return nil
	}

	for _, key := range a.listsInForce.Keys {
		if !key.HasAllowlist() {
			continue
		}
		if machines := a.machinesMissingRestriction(key); len(machines) > 0 {
			open = append(open, UnappliedRestriction{Person: key.Comment, Fingerprint: key.Fingerprint, UnrestrictedMachines: machines})
		}
	}
	return open
}

// machinesMissingRestriction returns the machines that have not received a key's restriction. It ignores wider rights from fleet
// signers add, which are deliberate.
func (a signerAudit) machinesMissingRestriction(key teamlist.Key) (machines []string) {
	predates := map[reportedKey]bool{}
	for id, name := range a.machineNamesByID {
		report := a.reportsByMachine[id]
		i := slices.IndexFunc(report.Signers, func(s wire.ReportedSigner) bool { return s.Fingerprint == key.Fingerprint })
		if i < 0 {
			continue
		}

		reported := reportedKey{kind: report.Signers[i].Kind}
		if report.TeamReport != nil {
			reported.machineListDigest = teamlist.Digest(report.TeamReport.MemberListDigest)
		}
		if _, known := predates[reported]; !known {
			predates[reported] = a.predatesRestriction(reported, key)
		}
		if predates[reported] {
			machines = append(machines, name)
		}
	}

	slices.Sort(machines)
	return machines
}

// reportedKey is what a machine's report says about a key.
type reportedKey struct {
	kind              wire.SignerKind
	machineListDigest teamlist.Digest // the machine's member list
}

// predatesRestriction reports whether the key could once run anything, and the reported member list does not confine it.
func (a signerAudit) predatesRestriction(reported reportedKey, key teamlist.Key) bool {
	if list := a.listsInForce.List(reported.machineListDigest); list != nil {
		if listed, _ := teamlist.FindKey(list.Keys(), key.Fingerprint); listed.Limits != nil {
			return !listed.HasAllowlist() // a key with only --until is reported as limited, but runs anything
		}
	}
	if reported.kind == wire.SignerLimited {
		return false
	}

	runsAnything := func(rights wire.Signer) bool { return !rights.HasAllowlist() }
	return slices.ContainsFunc(a.pastRights(key.Fingerprint), runsAnything)
}
