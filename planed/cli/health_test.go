//go:build integration

package cli_test

import (
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

func statusOfGet(t *testing.T, c *http.Client, url string) int {
	t.Helper()
	resp, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

func TestDrainingPlaneIsUnhealthyAndStillServes(t *testing.T) {
	t.Parallel()
	p := newPlane(t, "--drain-delay", "1m")
	c := p.machineHTTP()
	if got := statusOfGet(t, c, p.url+wire.PathHealthz); got != http.StatusOK {
		t.Fatalf("a running plane answers %d", got)
	}

	p.cmd.Process.Signal(syscall.SIGTERM)
	p.until("the plane drains", func() bool { return strings.Contains(p.log.String(), "draining") })
	if got := statusOfGet(t, c, p.url+wire.PathHealthz); got != http.StatusServiceUnavailable {
		t.Errorf("a draining plane answers %d", got)
	}

	p.owner() // logs in
	if _, problem, exit := planed(t, "serve", "--data", p.dir, "--drain-delay", "2m"); exit != 2 || !strings.Contains(problem, "at most 1m") {
		t.Errorf("exit %d: %s", exit, problem)
	}
}

func TestOnlyMetricsListenerServesProfiles(t *testing.T) {
	t.Parallel()
	addr := "127.0.0.1:" + freePort(t)
	p := newPlane(t, "--metrics-listen", addr)
	for name, want := range map[string]int{"heap": 200, "profile?seconds=1": 200, "goroutine?debug=1": 200, "goroutine?debug=2": 400, "cmdline": 404} {
		if got := statusOfGet(t, http.DefaultClient, "http://"+addr+"/debug/pprof/"+name); got != want {
			t.Errorf("%s: status %d, want %d", name, got, want)
		}
	}
	if got := statusOfGet(t, p.machineHTTP(), p.url+"/debug/pprof/heap"); got != http.StatusNotFound {
		t.Errorf("the public listener answers %d", got)
	}
}

// While the plane starts, strace delays a write to the store for longer than a request would wait. The plane must
// still start, and must ask systemd for more time.
func TestStartWaitsForSlowDiskAndTellsSystemd(t *testing.T) {
	t.Parallel()
	if exec.Command("strace", "true").Run() != nil {
		t.Skip("needs strace")
	}

	dir := t.TempDir()
	socket, gate := filepath.Join(dir, "n"), filepath.Join(dir, "gate")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()

	var wg sync.WaitGroup
	extensions := 0
	wg.Go(func() {
		for b := make([]byte, 200); ; {
			n, _, err := systemd.ReadFrom(b)
			if err != nil {
				return
			}
			extensions += strings.Count(string(b[:n]), "EXTEND_TIMEOUT_USEC=")
		}
	})

	planed(t, "gate", "new", gate) // a new gate token makes the plane write to its store while it starts
	p := initPlane(t, filepath.Join(dir, "data"), "--gate-token-file", gate)
	p.program = filepath.Join(dir, "slow")

	script := "#!/bin/sh\nNOTIFY_SOCKET=" + socket +
		" exec strace -D -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_enter=11s:when=1 " + binary() + ` "$@"`
	if err := programs.WriteExecutable(p.program, []byte(script)); err != nil {
		t.Fatal(err)
	}

	p.start()
	systemd.Close()
	wg.Wait()
	if extensions < 2 || !strings.Contains(p.log.String(), "the store is slow") {
		t.Errorf("the plane asked systemd for more time %d times; log:\n%s", extensions, p.log)
	}
}
