package localstate

import (
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// TeamReportUnlessForged returns the part of a machine's report that says which member list it has. It returns nil if that part is
// missing or its signature is invalid (R49). If this workstation does not know the machine's signing key yet, it
// returns the part unverified.
func (l MemberLists) TeamReportUnlessForged(machine string, report wire.MachineSigners) *wire.TeamReport {
	if report.TeamReport == nil {
		return nil
	}
	key, err := l.plane.MachineKeys().SigningKey(machine)
	if err != nil {
		return nil
	}
	if key != "" && key.Verify(machinekey.Signers, machine, report.TextToSign(), report.TeamReport.Signature) != nil {
		return nil
	}
	return report.TeamReport
}
