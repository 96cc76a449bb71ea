//go:build integration

package moving_test

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/badlink"
)

const firmwareSize = 5_000_000

// BenchmarkBadLinks sends a file of 5 MB to machines behind bad links. At the same time, curl gets it over an equal link.
// The links "slow" and "shared" take a quarter of an hour each.
func BenchmarkBadLinks(b *testing.B) {
	for _, c := range []struct {
		name     string
		machines int
		faults   badlink.Faults
	}{
		{"resets", 1, badlink.Faults{BitsPerSecond: 8e6, ResetAfter: 3e6}},
		{"hangs", 1, badlink.Faults{BitsPerSecond: 8e6, HangAfter: 3e6}},
		{"slow", 1, badlink.Faults{BitsPerSecond: 48e3}},
		{"shared", 12, badlink.Faults{BitsPerSecond: 500e3}},
	} {
		b.Run(c.name, func(b *testing.B) { compareWithCurl(b, c.machines, c.faults) })
	}
}

func compareWithCurl(b *testing.B, machines int, faults badlink.Faults) {
	w := newDepotWorld(b)
	link := badlink.Start(b, "127.0.0.1", strings.TrimPrefix(w.use[2], "https://"))
	w.use[2] = "https://" + link.Addr
	w.must("fleet", w.use...)

	agents := []*agent{w.agent}
	for len(agents) < machines {
		agents = append(agents, w.addressedAgent(fmt.Sprint("box", len(agents))))
	}

	signal := func(sig syscall.Signal) {
		for _, a := range agents {
			a.process.cmd.Process.Signal(sig)
		}
	}

	file := w.root + "/firmware"
	if err := writeFile(file, io.LimitReader(rand.Reader, firmwareSize)); err != nil {
		b.Fatal(err)
	}

	for round := 0; b.Loop(); round++ {
		id := fmt.Sprint("update", round)
		link.Set(badlink.Faults{})
		signal(syscall.SIGSTOP) // the upload must not count
		w.must("fleet", "run", "--all", "--id", id, "--detach", "--file", file, "--", "cmp", "firmware", file)
		link.Set(faults)
		signal(syscall.SIGCONT)

		curl := make(chan time.Duration, 1)
		curlLink := serveBehindLink(b, file, faults)
		go func() { curl <- curlWithRetries(b, curlLink, machines) }()
		w.timed(program("fleet"), "order", "wait", id)
		_, down := link.Bytes()
		took := link.Busy()
		curlTook := <-curl
		b.ReportMetric(float64(down)/float64(machines*firmwareSize), "x-bytes")
		b.ReportMetric(took.Seconds(), "s-fleet")
		b.ReportMetric(curlTook.Seconds(), "s-curl")
		b.ReportMetric(took.Seconds()/curlTook.Seconds(), "x-time")
	}
}

func serveBehindLink(b *testing.B, file string, faults badlink.Faults) *badlink.Link {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, file) }))
	b.Cleanup(server.Close)
	link := badlink.Start(b, "127.0.0.1", server.Listener.Addr().String())
	link.Set(faults)
	return link
}

// curlWithRetries returns how long some copies of curl need at once. Each is repeated without a pause, and gives a
// silent connection up as soon as a machine does.
func curlWithRetries(b *testing.B, link *badlink.Link, copies int) time.Duration {
	dir := b.TempDir()
	var running sync.WaitGroup
	for i := range copies {
		running.Go(func() {
			var err error
			for range 20 {
				err = exec.Command("curl", "-fsk", "--noproxy", "*", "-C", "-", "--speed-time", "30", "-o", fmt.Sprint(dir, "/", i), "https://"+link.Addr).Run()
				if err == nil {
					return
				}
			}
			b.Error("curl:", err)
		})
	}

	running.Wait()
	return link.Busy()
}
