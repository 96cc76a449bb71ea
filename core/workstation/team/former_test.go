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
	former := teamlist.FormerKey{MemberName: "ira", Fingerprint: "SHA256:ira", RemovedAt: now.Add(-time.Minute)}
	reports := map[string]wire.MachineSigners{
		"clean":      {CheckInAgeS: new(10.0)},
		"has-key":    {CheckInAgeS: new(10.0), Signers: []wire.ReportedSigner{{Fingerprint: "SHA256:ira"}}},
		"asleep":     {CheckInAgeS: new(100.0)},
		"incomplete": {CheckInAgeS: new(10.0), Incomplete: true},
	}

	names := map[string]string{"hidden": "hidden"}
	for id := range reports {
		names[id] = id
	}

	got := machinesAcceptingKey(former, names, reports, now)
	if !slices.Equal(got.StillAcceptedBy, []string{"has-key"}) || !slices.Equal(got.MaybeAcceptedBy, []string{"asleep", "hidden", "incomplete"}) {
		t.Errorf("got %+v", got)
	}
}
