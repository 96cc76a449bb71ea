package moving_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/released"
)

// defaultWorld returns a world whose plane has the default intervals.
func defaultWorld(b *testing.B) *world {
	w := newWorld(b)
	w.plane.end(syscall.SIGTERM)
	w.args = w.args[:slices.Index(w.args, "--check-interval")]
	w.serve()
	return w
}

// BenchmarkOrderStart measures the longest time until the command of an order runs. It submits each
// order right after a check, which is the worst moment. One iteration takes a minute.
func BenchmarkOrderStart(b *testing.B) {
	w := defaultWorld(b)
	w.agentd = withoutBlockers(b, bin)
	a := w.agentForOrders("box")
	w.must("fleet", "host", "audience", "box", w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run))
	w.must("fleet", "wait", "box", "--for", "ready")
	var afterCheck, afterSubmit time.Duration
	for b.Loop() {
		// When an order ends, the machine asks for the next one without waiting for a check. To avoid this shortcut,
		// wait for a new check before submitting the next order.
		last := w.show("box").LastCheck.Time
		w.poll("the next check", func() error {
			if w.show("box").LastCheck.Equal(last) {
				return errors.New("no new check")
			}
			return nil
		})
		mark := filepath.Join(b.TempDir(), "started")
		submitted := time.Now()
		w.must("fleet", "order", "submit", "box", "--sign-key", w.key, "--", "touch", mark)
		var st os.FileInfo
		w.poll("the order to start", func() (err error) {
			st, err = os.Stat(mark)
			return err
		})
		afterCheck = max(afterCheck, st.ModTime().Sub(w.show("box").LastCheck.Time))
		afterSubmit = max(afterSubmit, st.ModTime().Sub(submitted))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(afterCheck.Milliseconds()), "max-ms-after-check")
	b.ReportMetric(afterSubmit.Seconds(), "max-s-after-submit")
}

// BenchmarkIdleAgent compares the memory and CPU time of two idle agents: the agentd that `make artifacts` has built,
// and that of the latest release. Probe processes are not counted. One iteration takes a minute.
func BenchmarkIdleAgent(b *testing.B) {
	w, pids := defaultWorld(b), map[string]int{}
	for name, dir := range map[string]string{"new": "../../../.cache/cross/linux-" + runtime.GOARCH, "released": released.Latest.Need(b).AgentDir} {
		w.agentd = withoutBlockers(b, dir)
		pids[name] = w.agentForOrders(name).process.cmd.Process.Pid
	}
	time.Sleep(30 * time.Second) // wait until the new agents have rotated their credentials and reported their readiness
	before := map[string]time.Duration{}
	for name, pid := range pids {
		before[name] = cpuTime(b, pid)
	}
	for b.Loop() {
		time.Sleep(time.Minute)
	}
	b.ReportMetric(0, "ns/op")
	for name, pid := range pids {
		var rss float64
		_, line, _ := strings.Cut(readFile(b, fmt.Sprintf("/proc/%d/status", pid)), "VmRSS:")
		if _, err := fmt.Sscan(line, &rss); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(rss, name+"-KiB-RSS")
		b.ReportMetric(float64((cpuTime(b, pid)-before[name]).Microseconds())/float64(b.N), name+"-us-CPU/min")
	}
}

// cpuTime returns the processor time of all threads of a process.
func cpuTime(b *testing.B, pid int) (total time.Duration) {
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
