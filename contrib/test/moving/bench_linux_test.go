//go:build integration

package moving_test

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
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
// order right after a check-in, which is the worst moment. One iteration takes a minute.
func BenchmarkOrderStart(b *testing.B) {
	w := defaultWorld(b)
	w.agentd = withoutBlockers(b, bin)
	a := w.agentForOrders("box")
	w.must("fleet", "host", "audience", "box", w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run))
	w.must("fleet", "wait", "box", "--for", "ready")

	var afterCheckIn, afterSubmit time.Duration
	for b.Loop() {
		// When an order ends, the machine asks for the next one without waiting for a check-in. To avoid this shortcut,
		// wait for a new check-in before submitting the next order.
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

		afterCheckIn = max(afterCheckIn, st.ModTime().Sub(w.show("box").LastCheck.Time))
		afterSubmit = max(afterSubmit, st.ModTime().Sub(submitted))
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(afterCheckIn.Milliseconds()), "max-ms-after-check")
	b.ReportMetric(afterSubmit.Seconds(), "max-s-after-submit")
}

// BenchmarkFurtherOrder measures the longest time until a further order starts on a machine without SSH. The orders
// follow the end of the previous one after pauses of up to 20 seconds, after which the machine asks less often.
func BenchmarkFurtherOrder(b *testing.B) {
	w := defaultWorld(b)
	w.agentd = withoutBlockers(b, bin)
	w.readyForOrders("box")
	w.must("fleet", "run", "box", "--sign-key", w.key, "--", "true")

	var longest time.Duration
	for b.Loop() {
		for _, delayMS := range []time.Duration{0, 300, 1100, 2100, 4700, 9000, 19000} {
			time.Sleep(delayMS * time.Millisecond)
			mark := filepath.Join(b.TempDir(), "started")
			submitted := time.Now()
			w.must("fleet", "run", "box", "--sign-key", w.key, "--", "touch", mark)
			st, err := os.Stat(mark)
			if err != nil {
				b.Fatal(err)
			}
			longest = max(longest, st.ModTime().Sub(submitted))
		}
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(longest.Seconds(), "max-s-after-submit")
}

// BenchmarkRunAfterPause measures fleet run at a terminal, after the user has read for about two and a half minutes. Each
// machine has a different pause, so that the commands are spread over a check-in interval.
func BenchmarkRunAfterPause(b *testing.B) {
	w := defaultWorld(b)
	w.agentd = withoutBlockers(b, bin)
	names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	for _, name := range names {
		w.readyForOrders(name)
	}

	var total, longest time.Duration
	for b.Loop() {
		w.runAtTerminal("--all", "--yes")
		time.Sleep(150 * time.Second)
		for i, name := range names {
			time.Sleep(time.Duration(i) * 700 * time.Millisecond)
			took := w.runAtTerminal(name)
			total += took
			longest = max(longest, took)
		}
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(total.Seconds()/float64(b.N*len(names)), "mean-s")
	b.ReportMetric(longest.Seconds(), "max-s")
}

func (w *world) runAtTerminal(selection ...string) time.Duration {
	cmd := exec.CommandContext(w.t.Context(), program("fleet"), slices.Concat([]string{"run"}, selection, []string{"--sign-key", w.key, "--", "true"})...)
	cmd.Env = append(slices.Clone(w.env), "FLEET_NO_INPUT=0", "FLEET_NO_MUX=1")
	began := time.Now()

	terminal, err := pty.Start(cmd)
	if err != nil {
		w.t.Fatal(err)
	}
	defer terminal.Close()
	defer time.AfterFunc(eventTimeout, func() { cmd.Process.Kill() }).Stop()

	screen, _ := io.ReadAll(terminal) // it fails when fleet exits
	if err := cmd.Wait(); err != nil {
		w.t.Fatalf("%v: %s", err, screen)
	}

	return time.Since(began)
}

// readyForOrders starts a machine to which fleet can send orders without SSH.
func (w *world) readyForOrders(name string) *agent {
	a := w.agentForOrders(name)
	w.must("fleet", "host", "audience", name, w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run))
	w.must("fleet", "wait", name, "--for", "ready")
	return a
}
