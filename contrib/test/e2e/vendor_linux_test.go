//go:build integration

package e2e

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
)

// buildTemplate copies the template of a service manager into a module of its own in $1, and builds it.
// The module starts with fleet's requirements, so that the build needs no network.
const buildTemplate = `root=$(cd ../../.. && pwd)
cp -r "$root/contrib/vendorplugin/fleet-service-acme" "$1/acme"
cd "$1/acme"
cp "$root/go.mod" "$root/go.sum" .
go mod edit -module example.com/acme -require fleet.example/fleet@v0.0.0 -replace "fleet.example/fleet=$root"
GOPROXY=off CGO_ENABLED=0 go build -trimpath -ldflags=-s -o ../fleet-service-acme .`

func TestVendorShipsServiceManager(t *testing.T) { // R40
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	if out, err := exec.Command("sh", "-ec", buildTemplate, "sh", w.dir).CombinedOutput(); err != nil {
		t.Fatalf("cannot build the template: %v: %s", err, out)
	}
	acme := filepath.Join(w.dir, "fleet-service-acme")
	w.fails(0, "did not start a service", "plugin", "test", acme)
	w.must("fleet", "plugin", "test", acme, "--host", "dana@"+h.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h))

	t.Run("a plugin that starts nothing", func(t *testing.T) {
		tier.BeforeRelease(t)
		w := w.as(t)
		w.vendor("bad", "fleet-service-bad-idle", "fleet-service-bad-fails")
		if r := w.fails(1, "2 of", "plugin", "test", w.dir+"/fleet-service-bad-idle"); !strings.Contains(r.out, "Start does nothing") ||
			!strings.Contains(r.out, "Spec.Argv") {
			t.Errorf("want both faults, got %s", r)
		}

		w.must("fleet", "plugin", "install", w.dir+"/fleet-service-bad-fails")
		r := w.fails(1, "the service manager printed: down: wants up", w.installArgs(h, "dana", "box", "--service-manager", "bad-fails")...)
		if !strings.Contains(r.err, "/log/service.log on the machine) ends with:\n  no licence") {
			t.Errorf("want the place and the end of the log, got %s", r)
		}

		w.must("fleet", "plugin", "describe", "bad-fails")
		w.must("fleet", "plugin", "rm", "bad-fails")
		w.fails(5, "cannot find", "plugin", "describe", "bad-fails")
	})

	t.Run("agentd enroll uses the plugin of its artifact", func(t *testing.T) {
		c := console{w.as(t), h, "erin", strings.ReplaceAll(dataGlob, "dana", "erin")}
		key, _ := c.newKey("vendor")
		programs := t.TempDir()
		c.sys("tar", "-xzf", bin+"/artifacts/fleet-agent-linux-"+runtime.GOARCH+".tar.gz", "-C", programs)
		build := []string{"artifact", "build", programs, "--os", "linux", "--arch", runtime.GOARCH,
			"--sign-key", key, "--out", w.dir + "/artifacts", "--with", acme}
		c.fails(2, "already has a plugin", append(build, "--with", acme)...)
		c.must("fleet", build...)
		c.must("fleet", "artifact", "trust", key+".pub")
		c.gets("fleet-join.sh", signedBuild{dir: w.dir + "/artifacts"})

		code, done := c.asksToJoin("--service-manager acme")
		c.must("fleet", "approve", code, "--yes", "--name", "kiosk")
		if err := <-done; err != nil {
			t.Fatalf("unexpected error: %v, %s", err, c.sh(h, "erin", "cat ~/enroll.err"))
		}

		c.types("cat /proc/$(pgrep -u erin -o -x agentd)/cgroup", 0, "acme.slice")
		c.types("sh fleet-join.sh --service-manager systemd >/dev/null 2>&1 && cat /proc/$(pgrep -u erin -o -x agentd)/cgroup", 0, "/fleet-agent.service")
	})

	t.Run("root installs the plugin for all users", func(t *testing.T) {
		root, dana := console{w.as(t), h, "root", ""}, console{w.as(t), h, "dana", ""}
		for _, file := range []string{bin + "/fleet-host", acme} {
			if err := h.Put("root", file, "/opt/"+filepath.Base(file), 0o755); err != nil {
				t.Fatal(err)
			}
		}

		dana.types("/opt/fleet-host plugin install --system /opt/fleet-service-acme", 9, "only root")
		root.types("umask 077; env -i /opt/fleet-host plugin install --system /opt/fleet-service-acme", 0, "installed")
		dana.types("/opt/fleet-host plugin ls | grep /usr/lib/fleet/plugins/fleet-service-acme", 0, "active")
		dana.types("/opt/fleet-host plugin test acme", 0, "ok")
		dana.types("/opt/fleet-host plugin rm acme", 5, "sudo fleet plugin rm --system acme")
		root.types("chmod o+w /usr/lib/fleet/plugins/vendors.lock", 0, "")
		dana.types("/opt/fleet-host plugin ls", 1, "other accounts can write")
		root.types("chmod o-w /usr/lib/fleet/plugins/vendors.lock; /opt/fleet-host plugin rm --system acme", 0, "")
		dana.types("test -e /usr/lib/fleet/plugins", 1, "")
	})
}

// A released agent neither reports nor guards the probe that it has from fleet artifact build --with.
func TestOrderKeepsPluginOfReleasedAgent(t *testing.T) { // R4
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.vendor("fleet-probe-acme", "fleet-probe-acme")
	probe := w.dir + "/fleet-probe-acme"
	key, _ := w.newKey("own")
	own := signedBuild{dir: w.dir + "/artifacts"}
	w.must("fleet", "artifact", "trust", key+".pub")
	w.must("fleet", "artifact", "build", released.Fourth.Need(t).AgentDir, "--os", "linux", "--arch", runtime.GOARCH,
		"--as", "0.0.1+own", "--with", probe, "--sign-key", key, "--out", own.dir)
	w.with(own, func() {
		w.install(h, "dana", "box")
		w.fails(0, own.dir, "update", "box") // warns that the directory hides a newer agent
	})
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.fails(9, "probe-acme", "update", "box")
	w.sh(h, "root", "systemctl disable --now ssh")
	w.fails(9, "probe-acme", "update", "box", "--or-order")

	w.must("fleet", "plugin", "install", probe)
	w.must("fleet", "update", "box", "--or-order")
	if plugins := w.awaitCheckIn("box").Agent.VendorPlugins; len(plugins) != 1 || plugins[0].String() != "probe-acme 1.0.0" {
		t.Errorf("the new agent reports %v", plugins)
	}
}
