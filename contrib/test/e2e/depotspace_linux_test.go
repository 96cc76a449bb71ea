//go:build integration

package e2e

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestDepotKeepsFilesOnlyWhileTheyAreNeeded(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	h := w.hostWithoutLink("kiosk")
	w.must("fleet", use...)
	data := w.saveScript("data", "content\n")
	uploads := func(want int, when string) string {
		t.Helper()
		found, _ := filepath.Glob(w.dir + "/depot/slots/*/files.0")
		if len(found) != want {
			t.Fatalf("%s: want %d uploads in the depot, got %d", when, want, len(found))
		}
		return strings.Join(found, " ")
	}

	for range 2 {
		w.run("fleet", "run", "kiosk", "--id", "later", "--file", data, "--not-before", "1h", "--detach", "--", "true")
		uploads(1, "while the batch waits")
	}
	// Other files with the same ID are refused without an upload.
	if r := w.run("fleet", "run", "kiosk", "--id", "later", "--file", w.saveScript("other", "x"), "--detach", "--", "true"); r.exit == 0 {
		t.Errorf("want a conflict, got %s", r)
	}
	uploads(1, "after a conflict")
	if out := w.must("fleet", "depot", "show"); !strings.Contains(out, "left for files") || !strings.Contains(out, "fleet order cancel later") {
		t.Errorf("want the space and the batch, got %q", out)
	}
	if out := w.must("fleet"); !strings.Contains(out, "depot 0% full") {
		t.Errorf("want the depot in the overview, got %q", out)
	}
	w.must("fleet", "order", "cancel", "later")
	uploads(0, "after the cancel")

	w.fails(1, "ready", "run", "kiosk", "--id", "fails", "--file", data, "--", "sh", "-c", "cat ~/ready data")
	w.must("fleet", "depot", "show")
	first := uploads(1, "after a failure")
	w.fails(1, "ready", "order", "retry", "fails", "--wait")
	if uploads(1, "after a retry") != first {
		t.Error("the retry has uploaded the files again")
	}
	w.sh(h, "dana", "touch ready")
	if out := w.must("fleet", "order", "retry", "fails", "--wait"); out != "content\n" {
		t.Errorf("want the file, got %q", out)
	}
	w.must("fleet", "order", "wait", "fails")
	uploads(0, "after a success")
}
