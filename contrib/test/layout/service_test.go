//go:build lint

package layout

import (
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// TestServicesAreHardened checks the exposure level that systemd-analyze reports for
// the units. The level shows how much an attacker who controls the program can do on its host:
// from 0 (nothing) to 10 (everything).
func TestServicesAreHardened(t *testing.T) {
	for _, unit := range []string{"planed.service", "depotd.service"} {
		t.Run(unit, func(t *testing.T) { checkHardened(t, unit) })
	}
}

func checkHardened(t *testing.T, unit string) {
	const most = 2.0
	if out, err := exec.Command("systemd-analyze", "security", "--help").CombinedOutput(); err != nil || !regexp.MustCompile(`--offline`).Match(out) {
		t.Skip("systemd-analyze 250 or newer is not installed")
	}

	out, err := exec.Command("systemd-analyze", "security", "--offline=yes", "--no-pager", "../../units/"+unit).CombinedOutput()
	found := regexp.MustCompile(`Overall exposure level for \S+: ([0-9.]+)`).FindSubmatch(out)
	if err != nil || found == nil {
		t.Fatalf("systemd-analyze: got error %v, output %s; want found set and no error", err, out)
	}

	if score, err := strconv.ParseFloat(string(found[1]), 64); err != nil || score > most {
		t.Errorf("the exposure of %s is %s, and at most %.1f is allowed:\n%s", unit, found[1], most, out)
	}
}
