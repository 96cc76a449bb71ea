package operator

import (
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

func TestPlaneCannotAlterConfirmation(t *testing.T) { // R49
	r := newResults(t)
	r.must(r.KeepMachineKey(r.machine, r.key.Public()))
	report := func(key *machinekey.Key) wire.MachineSigners {
		s := wire.MachineSigners{Incomplete: true, Signers: []wire.ReportedSigner{{Fingerprint: "a", Kind: wire.SignerFull}, {Fingerprint: "b"}},
			Team: &wire.TeamReport{List: "old", Logins: []string{"c"}}}
		signature, err := key.Sign(machinekey.Signers, r.machine, s.Statement())
		r.must(err)
		s.Team.Signature = signature
		return s
	}
	if r.ConfirmedList(r.machine, report(r.key)) == nil {
		t.Fatal("the machine's own report confirms nothing")
	}
	for name, alter := range map[string]func(*wire.MachineSigners){
		"another key":     func(s *wire.MachineSigners) { *s = report(r.other) },
		"no signature":    func(s *wire.MachineSigners) { s.Team.Signature = nil },
		"another list":    func(s *wire.MachineSigners) { s.Team.List = "new" },
		"a hidden signer": func(s *wire.MachineSigners) { s.Signers = s.Signers[:1] },
		"another kind":    func(s *wire.MachineSigners) { s.Signers[0].Kind = wire.SignerLimited },
		"a hidden login":  func(s *wire.MachineSigners) { s.Team.Logins = nil },
		"a complete list": func(s *wire.MachineSigners) { s.Incomplete = false },
	} {
		s := report(r.key)
		if alter(&s); r.ConfirmedList(r.machine, s) != nil {
			t.Errorf("a report with %s counts", name)
		}
	}
}
