package staleimages

import (
	"fmt"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
)

func TestFilesEndWithWhatTheyDependOn(t *testing.T) { // R26
	day := func(n int) wire.Time { return wire.Time{Time: time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC)} }
	token := func(name, key string, made int) wire.ImageToken {
		return wire.ImageToken{ImageName: name, ImagePublicKey: key, CreatedAt: day(made)}
	}

	all := activeImages([]team.Image{
		{Name: "old", SigningKey: "1", MadeAt: day(1).Time},
		{Name: "new", SigningKey: "2", MadeAt: day(1).Time},
		{Name: "retired", SigningKey: "3", MadeAt: day(1).Time, Retired: true},
		{Name: "rebuilt", SigningKey: "4", MadeAt: day(1).Time},
	}, []wire.ImageToken{token("new", "2", 1), token("retired", "3", 1), token("rebuilt", "5", 3)})

	all = append(all, joinFile{name: "a", machineID: "a", createdAt: day(1).Time}, joinFile{name: "b", machineID: "b", createdAt: day(1).Time, hasJoinToken: true})
	for kind, want := range map[string]string{
		wire.MaterialGate: "before {[old rebuilt] [a]}, after {[old] [a]}, next {[] []}",
		wire.MaterialURL:  "before {[new old rebuilt] [a b]}, after {[new old] [a b]}, next {[rebuilt] []}",
	} {
		after := JoinFiles{all, map[string]wire.Time{kind: day(2)}}
		if got := fmt.Sprintf("before %v, after %v, next %v", JoinFiles{all: all}.WouldBeOutdatedBy(kind), after.Outdated(), after.WouldBeOutdatedBy(kind)); got != want {
			t.Errorf("%s: got %s, want %s", kind, got, want)
		}
	}
}
