package localstate

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// PullStep is phrase.GitPullHint as a step.
var PullStep = remedy.Fix(phrase.GitPullHint)

// CheckNoListWithheld returns an error if the depot seems to be withholding a member list, because one of the team's
// machines reports a newer list than this workstation received. The missing list may remove a member, so the caller
// must then not sign a release version or a colleague's work. It does nothing for a team that uses git.
func (l MemberLists) CheckNoListWithheld(ctx context.Context, client *planeclient.Client) error {
	if !l.plane.Membership().SyncsThroughDepot() {
		return nil
	}
	return l.CheckNoNewerListInTeam(ctx, client, nil)
}

// CheckNoNewerList returns an error if the built-in depot or one of the machines has a member list that this workstation is
// missing. That list may have removed someone who knows the team's current key, so the caller must then not encrypt
// anything for the team (R46).
//
// If the depot or the plane is unreachable, that part of the check is skipped. client and d can be nil.
func (l MemberLists) CheckNoNewerList(ctx context.Context, client *planeclient.Client, d *Depot, machines []string) error {
	inForce, err := l.InForce()
	if inForce == nil {
		return err
	}

	v := l.plane.Team()
	var atDepot depot.TeamState
	var asking sync.WaitGroup
	if builtIn, is := d.BuiltIn(); is {
		asking.Go(func() { atDepot, _ = builtIn.TeamState(ctx, v.MemberList.TeamID) })
	}

	var reports map[string]wire.MachineSigners
	if client != nil {
		reports, _ = client.SignersWithNewerList(ctx, machines, v.MemberList.SequenceNumber)
	}
	asking.Wait()
	if l.isUnknownListDigest(inForce, atDepot.ListDigest) {
		return l.newerListError("the depot")
	}

	for _, id := range machines {
		if l.MachineHasUnknownList(inForce, id, reports[id]) && reports[id].TeamReport.ListNumber > v.MemberList.SequenceNumber {
			entry, _ := l.plane.TeamEntries().Get(id) // MachineHasUnknownList has read it
			f := l.newerListError(cmp.Or(entry.Name, id))
			return f.AddSteps(remedy.Remove("if the machine forged the list, run", "delete", id).
				Destroying("the machine's labels, waiting orders and access"))
		}
	}

	return ctx.Err()
}

// MachineHasUnknownList reports whether one of the team's machines has signed a report naming a member list that this workstation
// does not have. That list may be newer, or on another branch.
func (l MemberLists) MachineHasUnknownList(inForce *teamlist.Membership, machine string, report wire.MachineSigners) bool {
	v := l.plane.Team()
	onMachine := report.TeamReport
	if onMachine == nil || onMachine.TeamIdentity != string(v.Chain.IdentityDigest) || !l.isUnknownListDigest(inForce, onMachine.MemberListDigest) {
		return false
	}
	entry, _ := l.plane.TeamEntries().Get(machine)
	if teamdir.IsQuarantined(entry.Labels) { // a thief's machine could stop the team from signing anything
		return false
	}
	return entry.ID != "" && l.isReportSigned(machine, report) && !l.plane.TeamChangeQueue().Has(TeamChange{Kind: ChangeDeleted, SubjectMachineOrHost: machine})
}

func (l MemberLists) isUnknownListDigest(inForce *teamlist.Membership, digest string) bool {
	chain := l.plane.Team().Chain
	list := teamlist.Digest(digest)
	isSide := slices.ContainsFunc(chain.OtherForkSides, func(s teamdir.ForkBranch) bool { return s.HeadListPin == list })
	if !list.Valid() || isSide {
		return false
	}
	return list != chain.CurrentListPin && !inForce.IsCurrentOrAncestor(list)
}

// CheckNoNewerListInTeam is CheckNoNewerList for all machines of the team.
func (l MemberLists) CheckNoNewerListInTeam(ctx context.Context, client *planeclient.Client, d *Depot) error {
	shared, err := l.plane.TeamEntries().appliedEntries()
	if err != nil {
		return err
	}
	return l.CheckNoNewerList(ctx, client, d, slices.Sorted(maps.Keys(shared)))
}

// isReportSigned reports whether the report carries a valid signature from the machine. It is false if the machine's
// signing key is unknown, because the plane could then have forged the report.
func (l MemberLists) isReportSigned(machine string, report wire.MachineSigners) bool {
	key, err := l.plane.MachineKeys().SigningKey(machine)
	return err == nil && key != "" && l.TeamReportUnlessForged(machine, report) != nil
}

func (l MemberLists) newerListError(party string) *fault.Error {
	ifLost := []remedy.Step{
		remedy.Fix("if the list was lost in a restore, an administrator must run", "login", "--invite-file", "fleet.invite"),
		remedy.Fix("otherwise, to fetch the list (without the new team key that a removal creates)", "team", "merge"),
		remedy.Inspect("--take-over replaces only the other branch of a fork, never a newer version of your member list"),
	}

	if l.plane.Membership().SyncsThroughDepot() {
		return fault.New(fault.Refused, "team_list_older",
			"%s has a member list that this workstation has not received from the depot, so fleet will not sign or encrypt anything for the team", party).
			WithSteps(remedy.Fix("to upload it", "team", "status").PerformedBy("the administrator who changed the member list")).AddSteps(ifLost...)
	}

	return fault.New(fault.Refused, "team_list_older",
		"%s has a member list that this workstation does not have, so fleet will not encrypt anything for the team", party).
		WithSteps(PullStep).AddSteps(ifLost...)
}

// CheckNoSignerRevoked returns an error if a newer member list is known to remove or restrict a key that
// FlatListForNewMachine would give to a new machine (R46). It is for a team that uses git, whose checkout may be out of
// date.
//
// builtIn is nil if the team has no built-in depot, and client is nil without a login. If the depot is down, nothing is known.
func (l MemberLists) CheckNoSignerRevoked(ctx context.Context, client *planeclient.Client, builtIn *depot.BuiltIn) error {
	inForce, err := l.InForce()
	if inForce == nil || l.plane.Membership().SyncsThroughDepot() {
		return err
	}

	v := l.plane.Team()
	if builtIn != nil {
		if state, err := builtIn.TeamState(ctx, v.MemberList.TeamID); err != nil || !l.isUnknownListDigest(inForce, state.ListDigest) {
			return nil
		}
		former, _ := builtIn.FormerKeyFingerprints(ctx, v.MemberList.TeamID)
		for _, key := range inForce.Signers() {
			if slices.Contains(former, key.Fingerprint) {
				return errKeyDropped("the depot", key)
			}
		}
	}

	shared, err := l.plane.TeamEntries().appliedEntries()
	if err != nil || client == nil || len(shared) == 0 {
		return err
	}

	// The depot does not name restricted keys, or removed keys that its own file of signers still accepts.
	reports, _ := client.SignersWithNewerList(ctx, slices.Sorted(maps.Keys(shared)), v.MemberList.SequenceNumber)
	for id, report := range reports {
		if report.Incomplete || !l.MachineHasUnknownList(inForce, id, report) || report.TeamReport.ListNumber <= v.MemberList.SequenceNumber {
			continue
		}
		for _, key := range inForce.Signers() {
			// A key that its owner added may only have yet to reach the machine.
			if isInLatestMemberList(inForce, key) && key.Kind() == wire.SignerFull && !mayHaveFullAccess(report, key) {
				return errKeyDropped(cmp.Or(shared[id].Name, id), key)
			}
		}
	}

	return nil
}

func isInLatestMemberList(inForce *teamlist.Membership, key wire.Signer) bool {
	_, found := teamlist.FindKey(inForce.CurrentList.Keys(), key.Fingerprint)
	return found
}

func mayHaveFullAccess(report wire.MachineSigners, key wire.Signer) bool {
	return slices.ContainsFunc(report.Signers, func(r wire.ReportedSigner) bool {
		mayBeFull := r.Kind == wire.SignerFull || r.Kind == wire.SignerUnstated
		return r.Fingerprint == key.Fingerprint && mayBeFull
	})
}

func errKeyDropped(party string, key wire.Signer) error {
	return fault.New(fault.Refused, "team_list_older",
		"%s has a newer member list that removes or restricts the key %s (%s), which a new machine would trust", party, key.Fingerprint, key.Comment).
		WithSteps(remedy.Fix("pull the team's directory, and run the command again"),
			remedy.Fix("if nobody has pushed that list, fetch it with", "team", "merge"))
}
