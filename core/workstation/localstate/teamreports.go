package localstate

import (
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// Confirmed returns the part of a report that names the team's list, or nil if there is none, or if the machine has
// not signed it (R49). Until this computer knows the machine's key, it has only the plane's word.
func (s Lists) Confirmed(machine string, report wire.MachineSigners) *wire.TeamReport {
	if report.Team == nil {
		return nil
	}
	key, err := s.plane.Machines().Key(machine)
	if err != nil || (key != "" && key.Verify(machinekey.Signers, machine, report.Statement(), report.Team.Signature) != nil) {
		return nil
	}
	return report.Team
}
