package session

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestLongCommandIsCut(t *testing.T) {
	for _, argv := range [][]string{{"sh", strings.Repeat("x", 1<<20)}, {"sh", strings.Repeat("\x01", 2000)}, make([]string, 5000)} {
		shown, cut := truncateArgv(argv, maxShownArgv)
		if b, _ := json.Marshal(shown); !cut || shown[0] != argv[0] || len(b) > maxShownArgv+len(`[""]`) {
			t.Errorf("%d bytes, cut: %t", len(b), cut)
		}
	}
	whole := []string{"sh", "-c", strings.Repeat("x", 8000)}
	if shown, cut := truncateArgv(whole, maxShownArgv); cut || !slices.Equal(shown, whole) {
		t.Error("a command that fits was cut")
	}
}

func TestLongestListFitsIntoAnswer(t *testing.T) {
	for _, argv := range [][]string{{"sh", strings.Repeat("x", 8000)}, slices.Repeat([]string{"some-argument"}, 500)} {
		list := slices.Repeat([]wire.Session{{Argv: argv, Exit: &wire.SessionExit{}}}, 1000+maxRunning)
		truncateListedArgv(list)
		if b, _ := json.Marshal(list); len(b) > 4<<20 || !list[0].ArgvCut {
			t.Errorf("%d bytes", len(b))
		}
	}
}
