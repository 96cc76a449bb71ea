//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// unpackedOpenRC is where contrib/setup.sh unpacks Debian's packages of OpenRC.
const unpackedOpenRC = "../../../.cache/openrc"

// addOpenRC copies OpenRC from $1 to the disk in $2, and makes busybox's init run it, as on Alpine Linux.
const addOpenRC = `set -e
tar -C "$1" -cf - bin sbin lib etc/rc.conf | tar -C "$2" --keep-directory-symlink -xf -
cd "$2"
mkdir -p etc/runlevels/default etc/runlevels/boot etc/runlevels/sysinit
echo 'rc_cgroup_mode=none' >>etc/rc.conf
printf 'mkdir -p /run/openrc\ntouch /run/openrc/softlevel\n/sbin/openrc default\n' >>etc/fleetlab-rc`

func TestOpenRC(t *testing.T) { // R29
	t.Parallel()
	needs(t, "busybox")
	if _, err := os.Stat(unpackedOpenRC); err != nil {
		t.Skip("OpenRC is missing; contrib/setup.sh test unpacks it")
	}
	w := newWorld(t)
	h := w.host(lab.HostSpec{NoSystemd: true, Prepare: func(root string) error {
		if out, err := exec.Command("sh", "-c", addOpenRC, "sh", unpackedOpenRC, root).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}})
	w.allowSudo(h)

	t.Log("the conformance suite finds the scope, and passes")
	said := w.must("fleet", "plugin", "test", "fleet-service-openrc", "--host", "dana@"+h.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h))
	if !strings.Contains(said, "ok      the command for fleet start starts the service") {
		t.Errorf("the start command was not checked: %s", said)
	}

	if agent := w.install(h, "dana", "box", "--scope", "system").Machine.Agent; agent.ServiceManager != "openrc" {
		t.Fatalf("want the service manager openrc, got %+v", agent)
	}
	const guardHasRun = "test -L /var/lib/fleet-agent/dana/guard.started"
	w.sh(h, "dana", guardHasRun)

	t.Log("a session outlives the service, and fleet starts the service through sudo")
	session := w.detach("box", "until [ -e /home/dana/go ]; do sleep 0.1; done; echo survived")
	w.sh(h, "root", "/sbin/rc-service fleet-agent-dana stop")
	w.must("fleet", "restart", "box")
	w.sh(h, "dana", "touch /home/dana/go")
	if out := w.must("fleet", "attach", "box", session.ID); out != "survived\n" {
		t.Errorf("the session wrote %q", out)
	}

	t.Log("the agent starts at boot, and stays stopped")
	w.must("fleet", "stop", "box")
	if err := h.PowerCut(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.nothing(h, "dana", "pgrep -u dana -x sleep >/dev/null || echo the script does not wait; pgrep -ax agentd")
	w.must("fleet", "start", "box")
	w.must("fleet", "exec", "box", "--", "true")

	w.must("fleet", "uninstall", "box")
	w.nothing(h, "root", "find /etc/init.d /etc/runlevels /var/lib -maxdepth 2 -name 'fleet-agent*'; pgrep -a 'agentd|supervise'")
}
