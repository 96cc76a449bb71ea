package team

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
)

func TestMachinesGetOnlyRemovalsBeforeTheDepot(t *testing.T) { // R49
	with := func(lines ...string) teamlist.Roster {
		return teamlist.Roster{Members: []teamlist.Member{{Name: "mo", Keys: lines}}}
	}
	mo := keyLineOf("mo", "")
	limited := keyLineOf("mo", onlyID)

	laptop := keyLineOf("laptop", "")
	for name, test := range map[string]struct {
		unstored []teamlist.Roster
		want     int64
	}{
		"an addition":                 {[]teamlist.Roster{with(mo, laptop)}, 1},
		"a removal":                   {[]teamlist.Roster{{}}, 2},
		"a limit, then an addition":   {[]teamlist.Roster{with(limited), with(limited, laptop)}, 2},
		"an addition, then a removal": {[]teamlist.Roster{with(mo, laptop), with(laptop)}, 3},
	} {
		inForce := chainOf(t, append([]teamlist.Roster{with(mo)}, test.unstored...)...)
		outbox := outboxInStateDir(t.TempDir())
		for _, list := range inForce.Lists()[1:] {
			sum := sha256.Sum256(list.File)
			if err := outbox.Add(fmt.Sprintf("members/%04d-%x", list.VersionNumber, sum[:6]), list.File); err != nil {
				t.Fatal(err)
			}
		}

		got := outbox.ListsSafeForMachines(inForce)
		if got.CurrentList.VersionNumber != test.want || len(got.UpdateSince("").Lists) != int(test.want) {
			t.Errorf("%s: machines get list %d", name, got.CurrentList.VersionNumber)
		}
	}
}
