//go:build integration

package moving_test

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
)

// depotWorld has a machine without a link, and the built-in depot.
type depotWorld struct {
	*world
	agent *agent
	depot *process
	use   []string // the arguments of fleet depot use
}

func newDepotWorld(b *testing.B) *depotWorld {
	w := newWorldOf(b, "planed", withoutBlockers(b, bin))
	a := w.addressedAgent("box")
	depot, arguments := w.startDepot()
	return &depotWorld{w, a, depot, arguments}
}

// startDepot starts a depot, and makes fleet use it with the arguments that it returns.
func (w *world) startDepot() (depot *process, arguments []string) { return w.startDepotOf("100") }

func (w *world) startDepotOf(gib string) (depot *process, arguments []string) {
	b := w.t
	addr := freeAddr(b)
	log := new(programs.Output)
	depot = run(b, log, w.env, "depotd", "serve", "--data", w.root+"/depot", "--listen",
		addr, "--url", "https://"+addr, "--signers", w.key+".pub", "--max-gib", gib)
	b.Cleanup(func() { depot.end(syscall.SIGKILL) })

	w.poll("the depot", func() error {
		_, use, found := strings.Cut(log.String(), "  fleet ")
		if !found {
			return errorf("it has printed %q", log.String())
		}
		arguments = strings.Fields(use)
		w.must("fleet", arguments...)
		return nil
	})

	return depot, arguments
}

// addressedAgent starts a machine whose address for orders fleet knows.
func (w *world) addressedAgent(name string) *agent {
	a := w.agentForOrders(name)
	w.must("fleet", "host", "audience", name, strings.TrimSpace(w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run)))
	return a
}

// lastNumber returns the last word of an order's output.
func lastNumber(b *testing.B, out string) int64 {
	words := strings.Fields(out[max(len(out)-64, 0):])
	n, err := strconv.ParseInt(words[len(words)-1], 10, 64)
	if err != nil {
		b.Fatal(err)
	}
	return n
}

// BenchmarkDepotOutput measures the longest time from the end of a command with 1 MiB of output until fleet run has
// printed it and ended. The command needs GNU date.
func BenchmarkDepotOutput(b *testing.B) {
	w := newDepotWorld(b)
	var longest time.Duration
	for b.Loop() {
		out := w.must("fleet", "run", "box", "--", "sh", "-c", "yes | head -c 1048576; date +%s%N")
		longest = max(longest, time.Since(time.Unix(0, lastNumber(b, out))))
	}
	b.ReportMetric(float64(longest.Milliseconds()), "ms-after-end")
}

// peakMiB returns the highest resident memory in the text of /proc/PID/status.
func peakMiB(b *testing.B, status string) float64 {
	found := regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindStringSubmatch(status)
	if found == nil {
		b.Skip("this system has no /proc")
	}
	kib, _ := strconv.ParseFloat(found[1], 64)
	return kib / 1024
}

func (p *process) peakMiB(b *testing.B) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	return peakMiB(b, string(status))
}

// timed runs a program, and returns its output, its seconds and its highest resident memory in MiB.
func (w *depotWorld) timed(name string, args ...string) (out string, seconds, mib float64) {
	cmd := exec.Command(name, args...)
	cmd.Env = w.env
	began := time.Now()
	text, err := cmd.CombinedOutput()
	if err != nil {
		w.t.Fatalf("%s %v: the command failed: %v, text %s", name, args, err, text)
	}
	return string(text), time.Since(began).Seconds(), float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) / 1024
}

// curlSeconds returns how long curl needs to upload a file to a plain HTTPS server, and to download it again. Like a
// depot, the server has the file on disk before it answers.
func (w *depotWorld) curlSeconds(file string) float64 {
	stored := w.root + "/stored"
	server := httptest.NewTLSServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			http.ServeFile(rw, r, stored)
		} else if err := writeFile(stored, r.Body); err != nil {
			http.Error(rw, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer server.Close()

	_, up, _ := w.timed("curl", "-fsSk", "-T", file, server.URL+"/file")
	_, down, _ := w.timed("curl", "-fsSk", "-o", w.root+"/downloaded", server.URL+"/file")
	os.Remove(stored)
	os.Remove(w.root + "/downloaded")
	return up + down
}

func writeFile(path string, content io.Reader) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := io.Copy(file, content); err != nil {
		return err
	}
	return file.Sync()
}

// BenchmarkDepotGiB sends 1 GiB to a machine, fetches as much, and compares both with curl. It needs 5 GiB of disk for
// one run.
func BenchmarkDepotGiB(b *testing.B) {
	w := newDepotWorld(b)
	file := w.root + "/large"
	if err := writeFile(file, io.LimitReader(rand.Reader, 1<<30)); err != nil {
		b.Fatal(err)
	}

	agentBefore := w.agent.process.peakMiB(b)
	depotBefore := w.depot.peakMiB(b)
	for round := 0; b.Loop(); round++ {
		curl := w.curlSeconds(file)
		status, send, sender := w.timed(program("fleet"), "run", "box", "--file", file,
			"--fetch", "/etc/passwd", "--", "sh", "-c", "test -s large && cat /proc/$PPID/status")
		id := fmt.Sprint("fetch", round)
		_, pack, plain := w.timed(program("fleet"), "run", "box", "--id", id, "--fetch", file, "--", "true")
		_, store, reader := w.timed(program("fleet"), "order", "output", id, "--to", w.root+"/"+id)
		w.timed("cmp", file, w.root+"/"+id+"/box/large")
		os.RemoveAll(w.root + "/" + id)
		b.ReportMetric(curl, "s-curl")
		b.ReportMetric(send, "s-file")
		b.ReportMetric(pack+store, "s-fetch")
		b.ReportMetric(max(sender, reader)-plain, "MiB-more-fleet")
		b.ReportMetric(peakMiB(b, status), "MiB-carrier")
	}

	b.ReportMetric(w.agent.process.peakMiB(b)-agentBefore, "MiB-more-agentd")
	b.ReportMetric(w.depot.peakMiB(b)-depotBefore, "MiB-more-depotd")
}
