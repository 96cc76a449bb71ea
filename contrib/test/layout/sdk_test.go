//go:build lint

package layout

import (
	"os/exec"
	"strings"
	"testing"
)

// TestSDKImportsNothingElseOfFleet checks that the packages for vendors import no
// other part of fleet.
func TestSDKImportsNothingElseOfFleet(t *testing.T) {
	const root = "fleet.example/fleet/"
	out, err := exec.Command("go", "list", "-deps", root+"plugins/sdk", root+"plugins/proto/...",
		root+"plugins/sdk/conformance", root+"contrib/vendorplugin/...").Output()
	if err != nil {
		t.Fatal(err)
	}

	seen := 0
	for p := range strings.FieldsSeq(string(out)) {
		rest, ours := strings.CutPrefix(p, root)
		if !ours {
			continue
		}
		seen++
		if !strings.HasPrefix(rest, "plugins/sdk") && !strings.HasPrefix(rest, "plugins/proto") && !strings.HasPrefix(rest, "contrib/vendorplugin") {
			t.Errorf("a package for vendors imports %s", p)
		}
	}

	if seen < 6 {
		t.Errorf("go list found only %d packages", seen)
	}
}
