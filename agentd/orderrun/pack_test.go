package orderrun

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestFetchedNameCannotControlTerminal(t *testing.T) { // R58
	var stderr strings.Builder
	packFetchArchive(t.TempDir(), &carrierPlan{FetchPaths: []wire.Exact{"/missing\x1b[2J\nweb: ok\n"}}, &stderr)
	if got := stderr.String(); !strings.Contains(got, `/missing\x1b[2J\nweb: ok\n`) || strings.Count(got, "\n") != 1 {
		t.Errorf("got %q, want one line with the escaped name", got)
	}
}
