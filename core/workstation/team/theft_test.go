package team

import (
	"testing"

	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestSecondTheftStartsNewRun(t *testing.T) { // R63
	for _, row := range []struct {
		name, key         string
		current, former   []string
		isFinished, wants bool
	}{
		{name: "a repeat", former: []string{"A"}, isFinished: true, wants: true},
		{name: "added again while the run waits", current: []string{"B"}, former: []string{"A"}, wants: true},
		{name: "the new key is named while the run waits", key: "B", current: []string{"B"}, former: []string{"A"}},
		{name: "added again after the run", current: []string{"B"}, former: []string{"A"}, isFinished: true},
		{name: "the new key is already removed", former: []string{"A", "B"}, isFinished: true},
		{name: "the old key is named again", key: "A", current: []string{"B"}, former: []string{"A"}, isFinished: true, wants: true},
	} {
		v := &teamdir.View{People: []teamdir.Person{{Name: "dana"}}}
		for _, key := range row.current {
			v.People[0].Keys = append(v.People[0].Keys, teamdir.Key{Fingerprint: key})
		}
		for _, key := range row.former {
			v.MemberList.FormerKeys = append(v.MemberList.FormerKeys, teamlist.FormerKey{MemberName: "dana", Fingerprint: key})
		}

		record := &planehost.KeyChange{Theft: &planehost.Theft{Member: "dana", Keys: []string{"A"}}, IsFinished: row.isFinished}
		if got := IsSameTheft(v, record, Removal{MemberName: "dana", Fingerprint: row.key}); got != row.wants {
			t.Errorf("%s: got %t", row.name, got)
		}
	}
}
