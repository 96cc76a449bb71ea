package order

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

func TestJobManagesOnlyItsReleaseOnItsMachines(t *testing.T) { // R51
	job := machine.Requester{Person: "ci", IsLimited: true, PublishScope: machine.PublishScope{Releases: []string{"till"}, Machines: []string{"pilot"}}}
	for _, c := range []struct {
		machine, release, version string
		want                      SubmitterRank
	}{
		{"pilot", "till", "v1", RankManager},
		{"other", "till", "v1", RankOther},
		{"pilot", "menu", "v1", RankOther},
		{"pilot", "till", "", RankOther},
	} {
		o := &Order{Machine: c.machine, MachineOwner: "ci"}
		o.Extra.Release = &wire.ReleaseMark{Name: c.release, Version: c.version}
		if got := RankOf(job, o); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
