package localstate

import (
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestPlaneCannotAlterConfirmation(t *testing.T) { // R49
	p := &Plane{dir: t.TempDir()}
	machine := wire.NewMachineID()
	own, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	if err := p.MachineKeys().SaveSigningKey(machine, own.Public()); err != nil {
		t.Fatal(err)
	}

	report := func(key *machinekey.Key) wire.MachineSigners {
		s := wire.MachineSigners{Incomplete: true, Signers: []wire.ReportedSigner{{Fingerprint: "a", Kind: wire.SignerFull}, {Fingerprint: "b"}},
			TeamReport: &wire.TeamReport{MemberListDigest: "old", FormerKeysWithLogins: []string{"c"}}}
		signature, err := key.Sign(machinekey.Signers, machine, s.TextToSign())
		if err != nil {
			t.Fatal(err)
		}
		s.TeamReport.Signature = signature
		return s
	}
	if p.MemberLists().TeamReportUnlessForged(machine, report(own)) == nil {
		t.Fatal("the machine's own report confirms nothing")
	}

	if !p.MemberLists().isReportSigned(machine, report(own)) || p.MemberLists().isReportSigned(wire.NewMachineID(), report(own)) {
		t.Error("a report must count as signed exactly if the machine's key is known")
	}

	for name, alter := range map[string]func(*wire.MachineSigners){
		"another key":     func(s *wire.MachineSigners) { *s = report(other) },
		"no signature":    func(s *wire.MachineSigners) { s.TeamReport.Signature = nil },
		"another list":    func(s *wire.MachineSigners) { s.TeamReport.MemberListDigest = "new" },
		"a hidden signer": func(s *wire.MachineSigners) { s.Signers = s.Signers[:1] },
		"another kind":    func(s *wire.MachineSigners) { s.Signers[0].Kind = wire.SignerLimited },
		"a hidden login":  func(s *wire.MachineSigners) { s.TeamReport.FormerKeysWithLogins = nil },
		"a complete list": func(s *wire.MachineSigners) { s.Incomplete = false },
	} {
		s := report(own)
		if alter(&s); p.MemberLists().TeamReportUnlessForged(machine, s) != nil {
			t.Errorf("a report with %s counts", name)
		}
	}
}
