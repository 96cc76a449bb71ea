package layout

import (
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// TestPlaneServiceIsHardened checks the exposure level that systemd-analyze reports for
// planed.service. The level shows how much an attacker who controls planed can do on its host:
// from 0 (nothing) to 10 (everything).
func TestPlaneServiceIsHardened(t *testing.T) {
	const most = 2.0
	if out, err := exec.Command("systemd-analyze", "security", "--help").CombinedOutput(); err != nil || !regexp.MustCompile(`--offline`).Match(out) {
		t.Skip("systemd-analyze 250 or newer is not installed")
	}
	out, err := exec.Command("systemd-analyze", "security", "--offline=yes", "--no-pager", "../../units/planed.service").CombinedOutput()
	found := regexp.MustCompile(`Overall exposure level for planed.service: ([0-9.]+)`).FindSubmatch(out)
	if err != nil || found == nil {
		t.Fatalf("%v: %s", err, out)
	}
	if score, err := strconv.ParseFloat(string(found[1]), 64); err != nil || score > most {
		t.Errorf("the exposure of planed.service is %s, and at most %.1f is allowed:\n%s", found[1], most, out)
	}
}
