package depot

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/depot"
)

func TestAdviceAfterMove(t *testing.T) { // R53
	m := &depotMove{from: depot.Location{URL: "https://old"}, to: depot.Location{Bucket: "new"}}
	for name, c := range map[string]struct{ isAbandoned, usedGit, wantKeep, wantCopy bool }{
		"usual":               {false, false, true, false},
		"git":                 {false, true, true, true},
		"dead or compromised": {true, true, false, false},
	} {
		got := strings.Join(m.followUpNotes(c.isAbandoned, c.usedGit), "\n")
		for text, want := range map[string]bool{"keep it": c.wantKeep, "--for-meetings": c.wantKeep, "copy-from https://old": c.wantCopy} {
			if strings.Contains(got, text) != want {
				t.Errorf("%s: got %q; want %q in it: %t", name, got, text, want)
			}
		}
	}
}
