package localstate

import (
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// Confirmed returns the part of a machine's report that says which member list it has. It returns nil if that part is
// missing or its signature is invalid (R49). If this workstation does not know the machine's signing key yet, it
// returns the part unverified.
func (s Lists) Confirmed(machine string, report wire.MachineSigners) *wire.TeamReport {
	if report.Team == nil {
		return nil
	}
	key, err := s.plane.Machines().Key(machine)
	if err != nil || (key != "" && key.Verify(machinekey.Signers, machine, report.SignedText(), report.Team.Signature) != nil) {
		return nil
	}
	return report.Team
}
