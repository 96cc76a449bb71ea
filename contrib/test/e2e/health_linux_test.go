//go:build integration

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestHealthCheckWarnsAndRecovers(t *testing.T) { // R17, R39
	t.Parallel()
	const plugin = "/usr/lib/nagios/plugins/check_file_age"
	lab.Need(t)
	if _, err := os.Stat(plugin); err != nil {
		t.Skip("the package monitoring-plugins-basic is not installed")
	}
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "till")
	failing := func(want string) {
		t.Helper()
		w.poll("the machines with a failing check", func() error {
			if got := w.must("fleet", "ls", "--blocker", "health_failing", "-o", "name"); strings.TrimPrefix(got, "NAME\n") != want {
				return fmt.Errorf("want %q, got %q", want, got)
			}
			return nil
		})
	}
	w.must("fleet", "run", "till", "--script", w.saveScript("add.sh", `cd "$FLEET_CHECKS"
printf '#!/bin/sh\nexec `+plugin+` -w 3600 -c 7200 -f "$HOME/confidential"\n' >backup
printf 'echo fine\n' >other
chmod +x backup other`))

	for range 3 { // in place of three minutes
		w.must("fleet", "probe", "till")
	}
	failing("till\n")
	if overview := w.run("fleet"); !strings.Contains(overview.out, "health") {
		t.Errorf("the overview does not name the failing check: %s", overview)
	}
	shown := w.must("fleet", "show", "till")
	if !strings.Contains(shown, "the health check backup fails") || strings.Contains(shown, "check other") {
		t.Errorf("want a warning for one file:\n%s", shown)
	}
	_, remedy, _ := strings.Cut(shown, "to see its last output, run: ")
	remedy, _, _ = strings.Cut(remedy, "\n")
	shell := *w
	shell.bin = "/bin"
	if out := shell.must("sh", "-c", remedy); !strings.Contains(out, "backup: critical") || !strings.Contains(out, "/home/dana/confidential") {
		t.Errorf("%s prints:\n%s", remedy, out)
	}

	w.must("fleet", "restart", "till")
	if out := w.must("fleet", "probe", "till"); !strings.Contains(out, "health_failing") {
		t.Errorf("the restart has ended the warning:\n%s", out)
	}

	w.must("fleet", "run", "till", "--", "touch", "confidential") // the warning holds no order
	w.must("fleet", "probe", "till", "--request")
	failing("")
	w.must("fleet", "logs", "till", "--request", "--wait")
	w.wantNowhere("confidential", w.dir+"/plane")
}
