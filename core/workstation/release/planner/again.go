package planner

import (
	"cmp"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// ChooseReinstalls returns the machines that fleet release sync --again selects. It returns an error unless each of them can
// reinstall the version that it should have. A machine whose installed version the depot has lost cannot reinstall
// anything. It is accepted only if "newEntries" is set (--each), and then gets its new per-machine file with the next
// version.
func ChooseReinstalls(r *history.Release, typed history.Selection, newEntries bool) (chosen []MachineState, _ error) {
	if err := r.CheckNoBlockingGap(); err != nil {
		return nil, err
	}

	machines, err := typed.SelectStrict(r.TeamMachines)
	if err != nil {
		return nil, err
	}

	all := r.AssignableVersions()
	inRelease := history.Filter(machines, func(m *history.Machine) bool {
		return all.Assign(m).LatestSelecting != nil || m.InstalledVersion(r.Name).Number != 0
	})
	if typed.LabelSelector != "" && len(inRelease) > 0 { // a label may also match machines outside the release, so ignore those
		machines = inRelease
	}

	for _, m := range machines {
		a := pinToFrozenVersion(r, m, all.Assign(m))
		if a.Target == nil {
			return nil, fault.New(fault.NotFound, wire.CodeNotFound, "release %s has no good version that targets %s", r.Name, m.DisplayName()).
				WithSteps(remedy.Inspect("", "release", "ls", r.Name))
		}

		if err := cmp.Or(r.CheckNotHeldOrUndecided(a.Target), r.CheckNoLaterGap(a.Target)); err != nil {
			return nil, err
		}

		state := stateOf(r, m, a)
		if state.RunsLostVersion && !newEntries {
			return nil, fault.New(fault.Refused, history.CodeMissing,
				"machine %s is at version %s, which is missing from the depot", m.DisplayName(), phrase.Sanitize(state.InstalledVersion.String())).
				WithSteps(remedy.Fix("publish that version again, or roll the machine back to "+a.Target.Version, "release", "back", r.Name, m.DisplayName()))
		}

		if !state.RunsLostVersion && state.installedTargetOrTrial() == nil && state.InstalledVersion.Number > a.Target.Mark().Number {
			return nil, fault.New(fault.Refused, wire.OrderReleaseOlder,
				"%s has %s, which is newer than its target version", m.DisplayName(), phrase.Sanitize(state.InstalledVersion.String())).
				WithSteps(remedy.Fix("to roll it back to "+a.Target.Version, "release", "back", r.Name, m.DisplayName()))
		}

		if state.frozen && state.InstalledVersion.Version == "" && r.FrozenVersion(m) == nil {
			return nil, errFrozenWithoutVersion(r, m)
		}
		isFrozenAtVersion := state.frozen && state.InstalledVersion.Version != ""
		if isFrozenAtVersion && !state.RunsLostVersion && state.installedTargetOrTrial() == nil {
			return nil, fault.New(fault.Refused, "frozen", "%s is frozen at %s, which is no longer in use",
				m.DisplayName(), phrase.Sanitize(state.InstalledVersion.String())).
				WithSteps(remedy.Fix("publish that version again and specify the machine by name"))
		}
		chosen = append(chosen, state)
	}

	return chosen, nil
}
