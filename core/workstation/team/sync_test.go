package team

import (
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

func TestSyncShowsNoDifferenceToIncompleteReport(t *testing.T) {
	age := 1.0
	s := &syncRun{opts: &Sync{},
		list: signerfile.TeamList{Keys: []wire.Signer{{Fingerprint: "SHA256:dana", Comment: "dana"}}},
		reports: map[string]wire.MachineSigners{
			"empty":      {AgeS: &age},
			"unreadable": {AgeS: &age, Incomplete: true},
		},
	}
	for machine, want := range map[string]string{"empty": "add dana", "unreadable": "the signers are not known"} {
		if got := s.difference(machine); got != want {
			t.Errorf("%s: got %q, want %q", machine, got, want)
		}
	}
}
