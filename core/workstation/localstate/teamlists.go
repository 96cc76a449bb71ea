package localstate

import (
	"fmt"
	"path/filepath"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// MemberLists gives access to the team's member lists, and compares them with those that machines and the depot have.
type MemberLists struct{ plane *Plane }

// MemberLists returns the member lists that are stored for this plane's team.
func (p *Plane) MemberLists() MemberLists { return MemberLists{p} }

// Files in the state of a team with a chain.
const (
	TeamListsFile = "chain-given" // the teamlist.Update that this workstation gives to machines and to the depot
	teamKeysFile  = "chain-keys"  // the team's private keys, one on each line
)

// maxListsFileSize limits the size of TeamListsFile. It is large enough that a team at teamlist.MaxTeamBytes can still add the
// lists that remove all its keys.
const maxListsFileSize = 256 << 20 // bytes

// InForce returns the member lists and added keys that this workstation sends to machines and the depot. It returns nil
// if the plane has no team with a chain, and an error if it is unclear which list is current.
//
// The result can be older than Team().List: if the newest list only granted rights and was reverted in git, it is not
// sent.
func (l MemberLists) InForce() (*teamlist.Membership, error) {
	v := l.plane.Team()
	if !v.Mode().HasChain() {
		return nil, nil
	}
	if v.Chain.ListWithheld {
		return nil, ForkedOrBehindError(v)
	}

	l.plane.team.mu.Lock()
	defer l.plane.team.mu.Unlock()

	if l.plane.team.memberListsInForce != nil {
		return l.plane.team.memberListsInForce, nil
	}

	file := filepath.Join(l.plane.team.stateDir, TeamListsFile)
	text, err := durable.ReadPrivate(file, maxListsFileSize)
	if err != nil {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}

	if l.plane.team.memberListsInForce, err = teamlist.LoadMembership(text); err != nil {
		return nil, fmt.Errorf("cannot read state: %s: %w", file, err)
	}

	return l.plane.team.memberListsInForce, nil
}

// DeliverableToMachines is like InForce, but omits new grants that have not been uploaded to the depot yet (see
// teamdir.Outbox.ListsSafeForMachines). Use it for anything that is sent to machines.
func (l MemberLists) DeliverableToMachines() (*teamlist.Membership, error) {
	inForce, err := l.InForce()
	if err != nil || !l.plane.Team().Mode().InDepot() {
		return inForce, err
	}
	return teamdir.Outbox(filepath.Join(l.plane.team.stateDir, TeamOutboxDir)).ListsSafeForMachines(inForce), nil
}

// FlatListForNewMachine returns the complete member list for a machine or depot that may not have any yet. It returns nil if the
// plane has no team.
func (l MemberLists) FlatListForNewMachine() (*signerfile.TeamList, error) {
	inForce, err := l.DeliverableToMachines()
	if err != nil || l.plane.Team() == nil {
		return nil, err
	}
	return new(l.Flatten(inForce)), nil
}

// Flatten converts the result of InForce or DeliverableToMachines to the form that is sent to machines. The plane must have a
// team.
func (l MemberLists) Flatten(inForce *teamlist.Membership) signerfile.TeamList {
	v := l.plane.Team()
	if inForce == nil {
		return teamdir.FlatListForMachines(v)
	}
	list := inForce.TeamListWithUpdate(inForce.InitialUpdate())
	list.SyncAuthorizedKeys = v.Settings != nil && v.Settings.SyncAuthorizedKeys
	return list
}

// ForkedOrBehindError returns the error, with hints, for a team directory whose member list has forked, or that is missing
// the list that this workstation accepted.
func ForkedOrBehindError(v *teamdir.View) error {
	if !v.CheckoutBehind {
		return fault.New(fault.Refused, "team_forked", "the member list in %s has forked", v.Dir).
			WithSteps(
				remedy.Inspect("to see both branches", "team", "status"),
				remedy.Fix("an administrator on both branches can merge them with", "team", "merge"),
			)
	}

	return fault.New(fault.Refused, "team_list_older", "%s is missing member list %d, which this workstation has already accepted", v.Dir, v.MemberList.SequenceNumber).
		WithSteps(
			remedy.Fix("if your checkout is out of date, pull"),
			remedy.Fix("if someone reverted the member list, run", "team", "save", "--all"),
			remedy.Fix("if the team rejected that member list, run fleet team forget, and then", "team", "use", v.Dir, "--team-pin", "PIN").WithPlaceholder(),
		)
}
