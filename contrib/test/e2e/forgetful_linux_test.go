//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

const systemData = "/var/lib/fleet-agent/dana"

// kiosk installs a machine in system scope, after root has run `prepare`.
func (w *world) kiosk(prepare string) (*lab.Host, wire.InstallResult) {
	h := w.host(lab.HostSpec{})
	w.sh(h, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana && mkdir -p /var/lib/fleet-agent && "+prepare)
	return h, w.install(h, "dana", "kiosk", "--scope", "system")
}

func (w *world) awaitDiskWarning(detail string) {
	w.t.Helper()
	w.poll("the warning about the disk", func() error {
		b := wire.FindBlocker(w.show("kiosk").Readiness.Blockers, wire.CodeDiskForgets)
		if b == nil || b.Blocks() || !strings.Contains(b.Detail, detail) || !strings.Contains(b.Remedy, "persistent partition") {
			return errors.New("the machine has no such warning")
		}
		return nil
	})
}

func TestDiskThatForgetsRunsOrderOnceAndRefusesChanges(t *testing.T) { // R38
	t.Parallel()
	w := newWorld(t)
	h, _ := w.kiosk("true")
	_, public := w.newKey("ira")
	w.sh(h, "root", `set -e; systemctl stop fleet-agent@dana; mkdir /run/ram; mount -t tmpfs ram /run/ram; cd /run/ram; install -d -o dana -m 700 u w
mount -t overlay ram -o lowerdir=`+systemData+`,upperdir=/run/ram/u,workdir=/run/ram/w `+systemData+`; systemctl start fleet-agent@dana`)
	w.awaitDiskWarning("overlay")

	generation := w.show("kiosk").Credential.Generation
	w.fails(9, "it would be locked out after its next boot", "rotate", "kiosk")
	if r := w.run("fleet", "signers", "add", "kiosk", "--key", w.saveScript("ira.pub", public)); r.exit == 0 ||
		!strings.Contains(r.err, "would be lost at the next reboot") {
		t.Errorf("adding a signer: %s", r)
	}
	w.fails(9, "would be lost at the next reboot", "rollback", "kiosk")
	w.must("fleet", "run", "kiosk", "--", "true")
	if now := w.show("kiosk").Credential.Generation; now != generation {
		t.Errorf("the machine has rotated to generation %d", now)
	}

	boots := h.Boots()
	w.must("fleet", "run", "kiosk", "--id", "boot", "--detach", "--", "sh", "-c", "echo ran >>~/ran; sudo systemctl reboot --force; sleep 60")
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()
	if err := h.ReadyAfter(ctx, boots); err != nil {
		t.Fatal(err)
	}
	w.orderThat("boot", "is forgotten", func(o wire.OrderRecord) bool {
		return o.State == wire.OrderInterrupted && o.Code == wire.OrderForgotten
	})
	if ran := w.sh(h, "dana", "cat ~/ran"); strings.TrimSpace(ran) != "ran" {
		t.Errorf("the order has left %q", ran)
	}
}

func TestInstallInMemoryWarnsAndRemovalOfKeyFails(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h, doc := w.kiosk("mount -t tmpfs ram /var/lib/fleet-agent")
	w.wantSequence(fmt.Sprint(doc.Steps), "this installation will be lost at the next reboot", "persistent partition")
	const agentd = systemData + "/current/agentd signers "
	out := w.sh(h, "dana", agentd+"rm $("+agentd+"ls | cut -d' ' -f1) 2>&1; echo exit $?; "+agentd+"ls")
	if !strings.Contains(out, "restores any removed keys") || !strings.HasSuffix(strings.TrimSpace(out), "exit 9") {
		t.Errorf("the removal must happen, and fail:\n%s", out)
	}
}

func TestPlaneNoticesDiskThatHasForgotten(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h, _ := w.kiosk("true")
	w.sh(h, "dana", "rm "+systemData+"/boots") // the state before this boot
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()
	if err := h.Reboot(ctx); err != nil {
		t.Fatal(err)
	}
	w.awaitDiskWarning("the last reboot discarded")
}

func TestRepairRemountsReadOnlyDisk(t *testing.T) { // R38
	t.Parallel()
	w := newWorld(t)
	const disk = "/var/lib/fleet-agent"
	h, _ := w.kiosk("mount --bind " + disk + " " + disk)
	w.must("fleet", "run", "kiosk", "--", "true") // leaves an idle session host
	remount := func() error {
		_, err := h.Exec(t.Context(), "root", "mount", "-o", "remount,ro,bind", disk)
		return err
	}

	w.poll("a read-only remount", remount)  // a write may be in progress
	w.sh(h, "root", "pgrep -x agentd-shim") // the remount did not have to wait for its end
	w.must("fleet", "run", "kiosk", "--id", "mend", "--repair", "--", "sudo", "mount", "-o", "remount,rw,bind", disk)
	w.poll("the order in the journal", func() error {
		_, err := h.Exec(t.Context(), "root", "grep", "-q", "/mend", systemData+"/orders")
		return err
	})
}
