//go:build integration

package e2e

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRemediesWorkByOrder(t *testing.T) { // R30, R43
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.allowSudo(h)
	w.install(h, "dana", "box")
	data := strings.TrimSpace(w.sh(h, "dana", "echo "+dataGlob))
	w.sh(h, "root", "systemctl stop ssh.service")

	w.sh(h, "root", "shutdown -r +10")
	w.must("fleet", "run", "box", "--repair", "--", "sudo", "shutdown", "-c")
	w.sh(h, "root", "test ! -e /run/systemd/shutdown/scheduled")

	w.sh(h, "dana", "umask 077; echo damaged >"+data+"/limited-signers")
	w.followsRemedy("box", wire.OrderSignersUnreadable)

	w.sh(h, "dana", "umask 077; echo nowhere >"+data+"/listen")
	w.must("fleet", "restart", "box", "--or-order")
	w.followsRemedy("box", "listener_unusable")
}

// followsRemedy types the order at the end of a blocker's remedy, and waits until the blocker is gone.
func (w *world) followsRemedy(name, code string) {
	w.t.Helper()
	remedy := fault.FillMachineName(w.awaitBlocker(name, code).Remedy, name)
	_, order, found := strings.Cut(remedy, ": fleet run ")
	if !found {
		w.t.Fatalf("the remedy for %s has no order: %s", code, remedy)
	}
	system := *w
	system.bin = "/bin"
	system.must("sh", "-euc", "fleet run "+order)
	w.awaitNoBlocker(name, code)
}

// blockerOf returns the machine's blocker with this code.
func (w *world) blockerOf(name, code string) (wire.Blocker, bool) {
	all := w.show(name).Readiness.Blockers
	i := slices.IndexFunc(all, func(b wire.Blocker) bool { return b.Code == code })
	if i < 0 {
		return wire.Blocker{}, false
	}
	return all[i], true
}

func (w *world) awaitBlocker(name, code string) (got wire.Blocker) {
	w.t.Helper()
	w.poll(code, func() error {
		var found bool
		if got, found = w.blockerOf(name, code); !found {
			return errors.New("the machine does not report it")
		}
		return nil
	})
	return got
}

func (w *world) awaitNoBlocker(name, code string) {
	w.t.Helper()
	w.poll("the end of "+code, func() error {
		if _, found := w.blockerOf(name, code); found {
			return os.ErrExist
		}
		return nil
	})
}
