//go:build integration

package moving_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/agentd/readiness"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// probePeriod is the mean time between two runs of the probes. The agent adds up to a tenth as jitter.
const probePeriod = readiness.ProbeInterval + readiness.ProbeInterval/20

// BenchmarkIdleAgent compares the memory and CPU time of two idle agents: the one that `make artifacts` has built, and
// that of the latest release. The CPU time includes the probes and all other processes that the agent has waited for.
//
// One iteration lasts one period of the probes. The measurement starts half a period after their first run, so each
// iteration contains exactly one run, whatever the jitter. This holds for up to nine iterations.
func BenchmarkIdleAgent(b *testing.B) {
	w := defaultWorld(b)
	pids := map[string]int{}
	for name, programs := range map[string]string{"new": "../../../bin", "released": released.Latest.Need(b).Bin} {
		w.agentd = unpackAgent(b, programs)
		pids[name] = w.agentForOrders(name).process.cmd.Process.Pid
	}

	time.Sleep(probePeriod / 2)
	ownBefore := map[string]time.Duration{}
	childrenBefore := map[string]time.Duration{}
	for name, pid := range pids {
		mustBeReady(w, name)
		ownBefore[name] = ownCPUTime(b, pid)
		childrenBefore[name] = childrenCPUTime(b, pid)
	}

	for b.Loop() {
		time.Sleep(probePeriod)
	}

	minutes := float64(b.N) * probePeriod.Minutes()
	b.ReportMetric(0, "ns/op")
	for name, pid := range pids {
		own := ownCPUTime(b, pid) - ownBefore[name]
		children := childrenCPUTime(b, pid) - childrenBefore[name]
		mustBeReady(w, name)
		b.ReportMetric(residentKiB(b, pid), name+"-KiB-RSS")
		b.ReportMetric(float64((own+children).Milliseconds())/minutes, name+"-ms-CPU/min")
		b.ReportMetric(float64(children.Milliseconds())/minutes, name+"-ms-children/min")
	}
}

// unpackAgent unpacks the artifact that belongs to a directory of programs, and returns the path of its agentd. The
// probes are beside it, as on a machine.
func unpackAgent(b *testing.B, programs string) string {
	dir := b.TempDir()
	archive := filepath.Join(programs, "artifacts", artifact.BaseName("linux", runtime.GOARCH)+".tar.gz")
	out, err := exec.CommandContext(b.Context(), "tar", "-xzf", archive, "-C", dir).CombinedOutput()
	if err != nil {
		b.Fatalf("cannot unpack %s (run: make artifacts): %v: %s", archive, err, out)
	}
	return filepath.Join(dir, "agentd")
}

// mustBeReady fails if the probes of a machine do not work or have found a blocker. They then run more often than at
// rest.
func mustBeReady(w *world, name string) {
	w.t.Helper()
	if got := w.show(name).Readiness; got.State != wire.Ready {
		w.t.Fatalf("want the machine %s to be ready, got %+v", name, got)
	}
}

// residentKiB returns the resident memory of a process.
func residentKiB(b *testing.B, pid int) (size float64) {
	_, line, _ := strings.Cut(readFile(b, fmt.Sprintf("/proc/%d/status", pid)), "VmRSS:")
	if _, err := fmt.Sscan(line, &size); err != nil {
		b.Fatal(err)
	}
	return size
}

// ownCPUTime returns the processor time of all threads of a process.
func ownCPUTime(b *testing.B, pid int) (total time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, file := range threads {
		var spent time.Duration
		if _, err := fmt.Sscan(readFile(b, file), &spent); err != nil {
			b.Fatal(err)
		}
		total += spent
	}
	return total
}

// childrenCPUTime returns the processor time of the children that a process has waited for, including the children
// that those have waited for. These are the fields cutime and cstime of proc_pid_stat(5), in steps of 10 ms.
func childrenCPUTime(b *testing.B, pid int) (total time.Duration) {
	const (
		afterName = 3 // the number of the first field after the program's name, which can contain spaces
		cutime    = 16
		cstime    = 17
		tick      = 10 * time.Millisecond
	)

	stat := readFile(b, fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	for _, number := range []int{cutime, cstime} {
		ticks, err := strconv.Atoi(fields[number-afterName])
		if err != nil {
			b.Fatal(err)
		}
		total += time.Duration(ticks) * tick
	}

	return total
}
