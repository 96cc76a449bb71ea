package team

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineMayAcceptKeyUntilItReportsWithoutIt(t *testing.T) { // R46
	now := time.Now()
	former := teamlist.FormerKey{Name: "ira", Fingerprint: "SHA256:ira", At: now.Add(-time.Minute)}
	reports := map[string]wire.MachineSigners{
		"clean":      {AgeS: new(10.0)},
		"has-key":    {AgeS: new(10.0), Signers: []wire.ReportedSigner{{Fingerprint: "SHA256:ira"}}},
		"asleep":     {AgeS: new(100.0)},
		"incomplete": {AgeS: new(10.0), Incomplete: true},
	}

	names := map[string]string{"hidden": "hidden"}
	for id := range reports {
		names[id] = id
	}

	got := machinesAcceptingKey(former, names, reports, now)
	if !slices.Equal(got.Still, []string{"has-key"}) || !slices.Equal(got.Maybe, []string{"asleep", "hidden", "incomplete"}) {
		t.Errorf("got %+v", got)
	}
}
