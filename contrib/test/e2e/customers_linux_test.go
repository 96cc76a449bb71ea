//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
)

// TestOneCommandServesTwoCustomers has kiosk-1 and the new kiosk-3 at customer a, and kiosk-2 at customer b.
func TestOneCommandServesTwoCustomers(t *testing.T) { // R51, R53
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	s := w.openShops()
	s.setZone(s.near, 0)
	s.setZone(s.far, 0)

	windowAt := func(offset time.Duration) string {
		local := time.Now().UTC().Add(offset)
		return "fleet.window=" + local.Add(-time.Hour).Format("Mon 15:04-") + local.Add(time.Hour).Format("15:04")
	}

	w.must("fleet", "label", "kiosk-1", "customer=a", windowAt(0))
	w.must("fleet", "label", "kiosk-2", "customer=b", windowAt(12*time.Hour))
	w.sys("sh", "-c", `cd "$0/secrets"; rm *; echo a >customer=a; echo b >customer=b`, w.dir)
	script := s.saveScript("deploy.sh", "#!/bin/sh\necho $FLEET_VERSION:$(cat \"$FLEET_EACH\") >>~/installed\n")
	s.saveScript("healthy.sh", "true\n")
	s.saveScript("back.sh", ":\n")
	s.letsJobPublish()
	publish := func(version string) []string {
		return []string{"run", "-l", "role=kiosk", "--release", "till=" + version, "--script", script}
	}
	w.must("fleet", append(publish("v1"), "--each", w.dir+"/secrets")...)

	s.ci.fails(8, "outside_window", publish("v2")...)
	s.wantInstalled("kiosk-1", "v1:a v2:a")
	s.wantInstalled("kiosk-2", "v1:b")
	s.setZone(s.far, 12*time.Hour)
	s.wantInstalled("kiosk-2", "v1:b v2:b")
	s.mo.showsSoon("(UTC+12:00), open now", "show", "kiosk-2")

	w.must("fleet", "label", "-l", "customer=b", "fleet.freeze=till")
	s.ci.must("fleet", publish("v3")...)
	device := console{w, s.near, "kiosk-3", dataGlob}
	device.gets("fleet-join.sh", signedBuild{})
	_, joined := device.asksToJoin("")
	code := regexp.MustCompile(`"long_code":"([^"]+)"`).FindStringSubmatch(s.sh(s.near, "kiosk-3", "cat ~/enroll.out"))[1]
	w.shows("queued till=v3 for kiosk-3", "approve", code, "--yes", "--name", "kiosk-3", "--label", "role=kiosk", "--label", "customer=a")
	if err := <-joined; err != nil {
		t.Fatal(err)
	}
	s.wantInstalled("kiosk-3", "v3:a")
	s.ci.must("fleet", publish("v4")...)
	s.wantInstalled("kiosk-3", "v3:a v4:a")

	s.ci.must("fleet", "run", "kiosk-2", "--release", "till=v2.1", "--script", script)
	ended := w.run("fleet", "label", "-l", "customer=b", "fleet.freeze-")
	hint := regexp.MustCompile(`release back .*`).FindString(ended.err)
	if hint == "" {
		t.Fatalf("no command ends the hotfix: %s", ended)
	}
	w.must("fleet", strings.Fields(hint)...)
	s.wantInstalled("kiosk-2", "v1:b v2:b v2.1:b v4:b")
	s.wantInstalled("kiosk-1", "v1:a v2:a v3:a v4:a")

	// A frozen device that is admitted again keeps its version, but gets its new customer's secret.
	w.must("fleet", "delete", "kiosk-1")
	w.must("fleet", publish("v5")...)
	w.install(s.near, "kiosk-1", "kiosk-1", "--label", "role=kiosk", "--label", "customer=b", "--label", "fleet.freeze=till")
	s.wantInstalled("kiosk-1", "v1:a v2:a v3:a v4:a v4:b")
}

// wantInstalled waits until a machine has installed exactly these pairs of VERSION:SECRET.
func (s *shops) wantInstalled(name, want string) {
	s.t.Helper()
	s.poll("the versions of "+name, func() error {
		if got := strings.TrimSpace(s.sh(s.hostOf(name), name, "echo $(cat ~/installed 2>/dev/null)")); got != want {
			return fmt.Errorf("want %q, got %q", want, got)
		}
		return nil
	})
}
