package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// baseState lets MachineState embed releasestate.MachineStatus, whose name would clash with the embedded history.Machine.
type baseState = releasestate.MachineStatus

// MachineState is the state of one machine in one release.
type MachineState struct {
	*history.Machine
	baseState
	history.Assignment
	InstalledVersion wire.MachineRelease
	RunsLostVersion  bool // see runsLostVersion
	frozen           bool
}

// MachineStates returns the state of the machines that the release selects. The release must have a version.
//
// If no good or undecided version selects a machine, there is nothing to keep it at, so MachineStates normally omits it. It still
// includes the machine in two cases:
//   - The machine's latest version is unproven, or the release has no good version at all. Without rings, that version must
//     also be the release's latest.
//   - The release has rings, and the machine has some version installed.
func MachineStates(r *history.Release) (machines []MachineState, _ error) {
	all := r.AssignableVersions()
	if err := checkReadable(all); err != nil {
		return nil, err
	}

	noGood := history.Find(all, history.IsGood) == nil
	for _, m := range r.TeamMachines {
		a := all.Assign(m)
		if a.LatestSelecting == nil {
			continue
		}
		isTried := a.LatestSelecting.State == history.Unproven || noGood
		hasBadVersion := m.InstalledVersion(r.Name).Number != 0
		if a.Target != nil || isTried || hasBadVersion {
			machines = append(machines, stateOf(r, m, a))
		}
	}

	return machines, nil
}

func stateOf(r *history.Release, m *history.Machine, a history.Assignment) MachineState {
	a = pinToFrozenVersion(r, m, a)
	has := m.InstalledVersion(r.Name)
	versions := releasestate.Release{Latest: a.LatestSelecting.Mark(), LatestOnTrial: a.LatestSelecting.State == history.Unproven}
	if a.Target != nil {
		versions.LastGood = new(a.Target.Mark())
	}

	lost := runsLostVersion(r, m, a.Target)
	if lost {
		versions.LastGood = &has.ReleaseMark
		if has.Number > versions.Latest.Number {
			versions.Latest = has.ReleaseMark
		}
	}

	s := MachineState{m, versions.MachineStatus(has, m.Report.Orders), a, has, lost, r.IsFrozen(m)}
	s.NeedsNewTrialOrder = s.NeedsNewTrialOrder || s.missedRolloutWhileFrozen()
	if s.frozen {
		s.NeedsLastGood = s.NeedsLastGood && r.FrozenVersion(m) != nil // only a machine with a new ID can be missing the version that it is frozen at
		s.NeedsNewTrialOrder = false
	}

	s.NeedsLastGood = s.NeedsLastGood && !m.HasUnknownVersions()

	installed := r.Revision(has.Number)
	repeat := m.OpenOrFailedReinstall(r.Name)
	runsBadVersion := installed != nil && (installed.State == history.Failed || installed.State == history.Cancelled)
	switch {
	case s.State == releasestate.Ahead && runsBadVersion:
		s.State = releasestate.Failed
	case lost && s.State == releasestate.Current:
		s.State = releasestate.Ahead
	case !s.isUpToDate():
	case releasestate.IsOrderOpen(repeat):
		s.OpenOrFailedOrder = repeat
	case releasestate.NeedsManualRetry(repeat):
		s.State = releasestate.Failed
		s.OpenOrFailedOrder = repeat
	}

	if s.isUpToDate() && needsReplacementEntry(r, m) {
		s.State = releasestate.Behind
	}

	return s
}

func (s MachineState) isUpToDate() bool {
	return s.State == releasestate.Current || s.State == releasestate.Unhealthy
}

// checkReadable returns an error if one of the versions cannot be decrypted because this workstation does not have the
// team key.
func checkReadable(versions history.AssignableVersions) error {
	if v := history.Find(versions, func(v *history.Revision) bool { return errors.Is(v.UnreadableErr, history.ErrNoTeamKey) }); v != nil {
		return v.UnreadableErr
	}
	return nil
}

// missedRolloutWhileFrozen reports whether the machine was frozen when its latest version was published, and so still has no order
// in that version's unfinished rollout.
func (s MachineState) missedRolloutWhileFrozen() bool {
	return s.LatestSelecting.State == history.Unproven && slices.Contains(s.LatestSelecting.DeferredFrozenIDs, s.ID) &&
		s.LacksVersionAndOrder(s.LatestSelecting) && s.LatestOrderFor(s.LatestSelecting) == nil
}

// installedTargetOrTrial returns the machine's installed version if that is its target, or the unproven version that it is trying.
// Otherwise it returns nil.
func (s MachineState) installedTargetOrTrial() *history.Revision {
	switch {
	case s.Target != nil && s.InstalledVersion.Number == s.Target.Mark().Number:
		return s.Target
	case s.LatestSelecting.State == history.Unproven && s.InstalledVersion.Number == s.LatestSelecting.Mark().Number:
		return s.LatestSelecting
	}
	return nil
}

const awaitsFirstCheckIn = "has not checked in since it was admitted again"

// explain describes the reason for a state in a few words.
func (s MachineState) explain() string {
	switch {
	case s.OpenOrFailedOrder != nil && s.OpenOrFailedOrder.Code == "" && s.OpenOrFailedOrder.Exit != nil:
		return fmt.Sprintf("%s ended with exit code %d", phrase.Sanitize(s.OpenOrFailedOrder.Release.Version), *s.OpenOrFailedOrder.Exit)
	case s.OpenOrFailedOrder != nil:
		return phrase.Sanitize(s.OpenOrFailedOrder.Release.Version) + " " + phrase.DescribeOrderState(*s.OpenOrFailedOrder)
	case s.HasUnknownVersions():
		return awaitsFirstCheckIn
	case s.DisplayState() == releasestate.Frozen:
		return ""
	case s.State == releasestate.Failed:
		return "has " + phrase.Sanitize(s.InstalledVersion.Version) + ", which is not good"
	case s.RunsLostVersion && !s.InstalledVersion.HealthCheckStopped:
		return "keeps a version that the depot has lost"
	case s.State == releasestate.Ahead:
		return "should have " + cmp.Or(s.Target, s.LatestSelecting).Version
	case s.InstalledVersion.HealthCheckStopped:
		return "its health check has stopped"
	case s.State == releasestate.Behind && s.installedTargetOrTrial() != nil:
		return "is missing its new per-machine file"
	case s.State == releasestate.Behind:
		return "no order on its way"
	}

	return ""
}
