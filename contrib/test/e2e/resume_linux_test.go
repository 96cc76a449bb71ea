//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
)

func TestUploadContinuesOnNewConnections(t *testing.T) { // R6
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	proxy := w.proxyTo(h)
	archive, err := os.Stat(filepath.Join(bin, "artifacts", "fleet-agent-linux-"+runtime.GOARCH+".tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	dest := []string{"dana@" + proxy.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h)}
	install := append([]string{"install"}, dest...)

	proxy.ResetAfter(wan.Up, 200<<10) // less than a block, so the upload makes no progress
	w.fails(7, "no progress", install...)
	w.hasMachines(0)
	w.installLockIsFree(h, "dana")

	// A distant host has up to 2 MiB in flight, which the cut can lose.
	const cutAfter, sentAgain = 6 << 20, 3 << 20
	for _, delay := range []time.Duration{0, 25 * time.Millisecond} {
		proxy.SetProfile(wan.Profile{Delay: delay})
		proxy.ForgetAfter(wan.Up, cutAfter)
		before := proxy.Forwarded(wan.Up)
		a := w.atTerminal(install...)
		w.hasReceived(h, "dana", cutAfter-512<<10) // 512 KiB allow for protocol overhead and earlier steps
		proxy.ForgetAfter(wan.Up, 0)
		proxy.Reset()
		w.screen(&a.screen, " connections")
		if exit := <-a.exit; exit != 0 {
			t.Fatalf("delay %v: exit %d: %s", delay, exit, a.screen.String())
		}

		if sent := proxy.Forwarded(wan.Up) - before; sent >= archive.Size()+sentAgain {
			t.Errorf("delay %v: %d bytes were sent for an archive of %d", delay, sent, archive.Size())
		}

		w.hasMachines(1)
		w.must("fleet", append([]string{"uninstall"}, dest...)...)
		w.hasMachines(0)
	}
}

// hasReceived waits until an upload of the agent takes at least that many bytes on the disk of a host.
func (w *world) hasReceived(h *lab.Host, account string, bytes int) {
	w.t.Helper()
	w.poll("a partial upload", func() error {
		out := w.sh(h, account, "find ~ -name '.incoming-*.tar.gz' -exec du -k {} + 2>/dev/null | cut -f 1")
		if kib, _ := strconv.Atoi(strings.TrimSpace(out)); kib<<10 < bytes {
			return fmt.Errorf("%d of %d KiB have arrived", kib, bytes>>10)
		}
		return nil
	})
}
