package team

import (
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// arrivalsFile holds a teamdir.Arrivals. The lock of the accepted state covers it.
const arrivalsFile = "chain-arrivals.json"

// damagedSuffix marks a record that could not be read.
const damagedSuffix = ".damaged"

// readArrivals returns the record for the stored state "a". Without a record, all files of that state count as having
// arrived when it was stored. It sets an unreadable record aside, because that must not stop a removal.
func readArrivals(state string, a *teamdir.Accepted) (*teamdir.Arrivals, error) {
	arrivals := new(teamdir.Arrivals)
	path := filepath.Join(state, arrivalsFile)
	if durable.ReadJSON(path, arrivals) != nil {
		arrivals = new(teamdir.Arrivals)
		if err := durable.Rename(path, path+damagedSuffix); err != nil {
			return nil, err
		}
	}
	if arrivals.Files != nil || a.Chain == nil {
		return arrivals, nil
	}
	stored, err := os.Stat(filepath.Join(state, localstate.ChainPrefix+acceptedFile))
	if err != nil {
		return nil, err
	}
	arrivals.Record(a, a, stored.ModTime())
	return arrivals, writeState(state, arrivalsFile, arrivals)
}

// recordArrivals must run before "next" is stored, because the replaced files are only in the earlier state.
func recordArrivals(state string, was, next *teamdir.Accepted) error {
	arrivals, err := readArrivals(state, was)
	if err != nil || !arrivals.Record(was, next, time.Now()) {
		return err
	}
	return writeState(state, arrivalsFile, arrivals)
}

// StateAt returns what this computer had accepted of a team at a time. It accepts nothing new.
func StateAt(dirs localstate.Dirs, v *teamdir.View, t time.Time) (*teamdir.Accepted, error) {
	if !v.Mode().HasChain() {
		return nil, errSinceWithoutChain()
	}
	state, err := dirs.TeamState(v.List.Team)
	if err != nil {
		return nil, err
	}
	present := &teamdir.Accepted{}
	if err := durable.ReadJSON(filepath.Join(state, localstate.ChainPrefix+acceptedFile), present); err != nil {
		return nil, err
	}
	if present.Chain == nil {
		return nil, errSinceWithoutChain()
	}
	arrivals, err := readArrivals(state, present)
	if err != nil {
		return nil, err
	}
	earlier, err := arrivals.StateAt(present, t)
	return earlier, sinceFault(err)
}

const omitSinceHint = "to continue now, omit --since; then review the machines and members, because the attacker's changes will remain"

func errSinceWithoutChain() error {
	return fault.New(fault.Refused, "team_not_upgraded", "--since requires a team that was upgraded before that time").WithSteps(remedy.Fix(omitSinceHint))
}

func sinceFault(err error) error {
	if err == nil {
		return nil
	}
	return fault.New(fault.Refused, "team_no_record", "cannot restore the state as of --since: %w", err).
		WithSteps(
			remedy.Fix("use a workstation that was in the team at that time, or specify a later time"),
			remedy.Fix(omitSinceHint),
		)
}
