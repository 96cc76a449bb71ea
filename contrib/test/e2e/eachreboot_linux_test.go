//go:build integration

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestEntryForOneTimeKeyOutlastsReboot leaves an order for a machine that has not joined, so its entry is sealed for the key
// of the admission.
func TestEntryForOneTimeKeyOutlastsReboot(t *testing.T) { // R47, R51
	t.Parallel()
	w := newWorld(t)
	kiosk := console{w, w.host(lab.HostSpec{}), "dana", dataGlob}
	w.allowSudo(kiosk.h)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.must("fleet", "admit", "kiosk", "--out", w.dir+"/admissions")
	if err := os.Mkdir(w.dir+"/secrets", 0o700); err != nil {
		t.Fatal(err)
	}
	w.saveScript("secrets/kiosk", "pin-4711\n")
	deploy := w.saveScript("deploy.sh", `until [ -e ~/joined ]; do sleep 0.1; done; touch /tmp/before-reboot; cp "$FLEET_EACH" ~/before`)
	healthy := w.saveScript("healthy.sh", `test ! -e /tmp/before-reboot && cp "$FLEET_EACH" ~/after`)
	w.must("fleet", "run", "kiosk", "--id", "setup", "--detach", "--each", w.dir+"/secrets",
		"--with-each", "--script", deploy, "--reboot", "--soak", "0", "--verify", healthy)

	if err := kiosk.h.Put("dana", filepath.Join(w.dir, "fleet-join.sh"), "fleet-join.sh", 0o600); err != nil {
		t.Fatal(err)
	}
	kiosk.getsAdmission("kiosk")
	w.sh(kiosk.h, "dana", "cd; sh fleet-join.sh --admission kiosk.admission")
	w.must("fleet", "run", "kiosk", "--id", "go-on", "--detach", "--repair", "--", "sh", "-c", "touch ~/joined") // the reboot must cut off no login
	w.must("fleet", "order", "wait", "setup", "--timeout", longTimeout)
	if got := w.sh(kiosk.h, "dana", "cat ~/before ~/after"); got != "pin-4711\npin-4711\n" || kiosk.h.Boots() != 2 {
		t.Errorf("after %d boots, the scripts have read %q", kiosk.h.Boots(), got)
	}
	w.poll("the removal of the entry", func() error {
		if left := w.sh(kiosk.h, "dana", "grep -rls pin-4711 "+dataGlob+"/sessions || true"); left != "" {
			return errors.New(left)
		}
		return nil
	})
}
