//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRepairWorksOnBrokenDisk(t *testing.T) { // R29, R34
	t.Parallel()
	for _, manager := range []string{"systemd", "plain"} { // with plain, the runtime directory is on the broken disk too
		t.Run(manager, func(t *testing.T) {
			if manager == "systemd" {
				tier.BeforeRelease(t)
			}
			repairBrokenDisk(t, manager)
		})
	}
}

func repairBrokenDisk(t *testing.T, manager string) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", HomeBytes: 128 << 20}}})
	w.install(h, "dana", "box", "--service-manager", manager)

	lifecycle := func(want string) {
		t.Helper()
		w.poll("the lifecycle "+want, func() error {
			if got := w.show("box").Lifecycle.State; got != want {
				return fmt.Errorf("it is %s", got)
			}
			return nil
		})
	}

	for _, disk := range []struct{ name, damage, repair string }{
		{"full", "! cat /dev/zero >>fill", "rm fill"},
		{"without inodes", "mount -o remount,nr_inodes=300 $PWD; mkdir -p fill; ! touch $(seq -f fill/%g 300)", "rm -r fill"},
		// The mount becomes read-only before the agent can reach it, because a file that is open for writing prevents that.
		{"read-only", "mkdir -p /run/ro; mount -o bind,ro,private $PWD /run/ro; mount --bind /run/ro $PWD; umount /run/ro; ! touch $PWD/fill",
			"mount -o remount,bind,rw $PWD"},
	} {
		t.Log("the disk is", disk.name)
		ended := strings.TrimSpace(w.must("fleet", "exec", "--detach", "box", "--", "echo", "before"))
		w.prints("before", "attach", "box", ended)
		w.sh(h, "root", "cd /home/dana; "+disk.damage)
		w.prints("before", "attach", "box", ended)
		w.must("fleet", "signers", "ls", "box")
		w.must("fleet", "drain", "box")
		w.fails(255, "draining", "exec", "box", "--", "true")
		w.must("fleet", "undrain", "box")
		if n := len(w.must("fleet", "exec", "box", "--", "head", "-c", "6000000", "/dev/zero")); n != 6000000 {
			t.Errorf("got %d bytes of output", n)
		}

		if r := w.input("echo shell", "fleet", "shell", "box"); !strings.Contains(r.String(), "stdout: shell") {
			t.Errorf(`command: got %+v, want "shell" on stdout`, r)
		}

		session := strings.TrimSpace(w.must("fleet", "exec", "--detach", "box", "--", "echo", "kept"))
		w.must("fleet", "stop", "box")
		lifecycle(wire.LifecycleStopped)
		w.sh(h, "root", "cd /home/dana; "+disk.damage) // damage the disk again, to use up the space that the agent has freed
		w.must("fleet", "start", "box")
		lifecycle(wire.LifecycleRunning)
		w.must("fleet", "restart", "box")
		w.sh(h, "dana", "flock -n -E 42 ~/.local/share/fleet-agent/*/lock true; [ $? = 42 ]") // the lock keeps a second agent out
		w.prints("kept", "attach", "box", session)
		w.sh(h, "root", "cd /home/dana; "+disk.repair)
	}

	w.must("fleet", "uninstall", "box")
	w.nothing(h, "root", "ls /dev/shm")
}
