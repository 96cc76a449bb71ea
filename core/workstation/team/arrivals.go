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

// arrivalsFile stores a teamdir.AcceptanceLog. It is protected by the same lock as acceptedFile.
const arrivalsFile = "chain-arrivals.json"

// damagedSuffix is appended to the name of an arrivalsFile that could not be read.
const damagedSuffix = ".damaged"

// loadOrStartAcceptanceLog returns the record of when this workstation accepted each file in "a". If there is no record yet, it
// starts one that dates every file to when "a" was stored. It renames a damaged record and starts again rather than
// failing, because the user may urgently need to remove a stolen key.
func loadOrStartAcceptanceLog(state string, a *teamdir.AcceptedState) (*teamdir.AcceptanceLog, error) {
	arrivals := new(teamdir.AcceptanceLog)
	path := filepath.Join(state, arrivalsFile)
	if durable.ReadJSON(path, arrivals) != nil {
		arrivals = new(teamdir.AcceptanceLog)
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
	return arrivals, writeStateFile(state, arrivalsFile, arrivals)
}

// updateAcceptanceLog records which files change between "was" and "next". Call it before storing "next", because "was" may
// hold the only copy of the replaced files.
func updateAcceptanceLog(state string, was, next *teamdir.AcceptedState) error {
	arrivals, err := loadOrStartAcceptanceLog(state, was)
	if err != nil || !arrivals.Record(was, next, time.Now()) {
		return err
	}
	return writeStateFile(state, arrivalsFile, arrivals)
}

// AcceptedStateAt returns the team's state as this workstation had accepted it at t. It does not accept any new files from the
// directory.
func AcceptedStateAt(dirs localstate.Dirs, v *teamdir.View, t time.Time) (*teamdir.AcceptedState, error) {
	if !v.Mode().HasChain() {
		return nil, errSinceWithoutChain()
	}

	state, err := dirs.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return nil, err
	}

	present := &teamdir.AcceptedState{}
	if err := durable.ReadJSON(filepath.Join(state, localstate.ChainPrefix+acceptedFile), present); err != nil {
		return nil, err
	}
	if present.Chain == nil {
		return nil, errSinceWithoutChain()
	}

	arrivals, err := loadOrStartAcceptanceLog(state, present)
	if err != nil {
		return nil, err
	}

	earlier, err := arrivals.StateAt(present, t)
	return earlier, wrapSinceError(err)
}

const omitSinceHint = "to continue now, omit --since; then review the machines and members, because the attacker's changes will remain"

func errSinceWithoutChain() error {
	return fault.New(fault.Refused, "team_not_upgraded", "--since requires a team that was upgraded before that time").WithSteps(remedy.Fix(omitSinceHint))
}

func wrapSinceError(err error) error {
	if err == nil {
		return nil
	}
	return fault.New(fault.Refused, "team_no_record", "cannot restore the state as of --since: %w", err).
		WithSteps(
			remedy.Fix("use a workstation that was in the team at that time, or specify a later time"),
			remedy.Fix(omitSinceHint),
		)
}
