//go:build integration

package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
)

func askForLog(p *fakeplane.Plane) {
	p.Lock()
	defer p.Unlock()
	now := time.Now()
	p.Requests.LogsRequestedAt = &now
}

// nextCheckIns waits for n more check-ins, and returns them.
func nextCheckIns(t testing.TB, p *fakeplane.Plane, n int) (checkIns []seen) {
	t.Helper()
	for after := time.Now(); len(checkIns) < n; after = checkIns[len(checkIns)-1].At {
		checkIns = append(checkIns, p.Await(t, "another check", func(s seen) bool { return isCheckIn(s) && s.At.After(after) }))
	}
	return checkIns
}

// The first upload of the log fails, and agentd is killed during the second one. After the third one succeeds, agentd
// must not upload the log again, although this plane never clears the request.
func TestLogIsUploadedOnce(t *testing.T) { // R16
	t.Parallel()
	m, p, _ := installed(t)
	var attempts atomic.Int32
	var text atomic.Value

	p.Lock()
	id := p.Machine
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != wire.PathLogUpload {
			return false
		}

		packed, _ := io.ReadAll(r.Body)
		switch attempts.Add(1) {
		case 1:
			fakeplane.Refuse(w, http.StatusServiceUnavailable, wire.CodeBusy, "")
		case 2:
			<-r.Context().Done()
		default:
			lines, _ := logtext.Decompress(packed)
			text.Store(string(lines))
			json.NewEncoder(w).Encode(wire.LogReceipt{MachineID: id, Stored: true})
		}

		return true
	}
	p.Unlock()

	askForLog(p)
	m.start()
	m.waitFor("the second upload", func() bool { return attempts.Load() == 2 })
	nextCheckIns(t, p, 2) // R17
	p.Await(t, "generation 2", isRotated)

	run := ""
	for range 2 {
		m.kill()
		m.start()
		run = p.Await(t, "the echo of a new run", func(s seen) bool { return s.Body.EchoedRequests.LogsRequestedAt != nil && s.Mark.AgentRunID != run }).Mark.AgentRunID
	}

	nextCheckIns(t, p, 2)
	if got, _ := text.Load().(string); attempts.Load() != 3 || !strings.Contains(got, "agentd is running") {
		t.Fatalf("%d attempts: %s", attempts.Load(), got)
	}
}

// hangLog makes reading and writing the log hang, as on a disk that does not answer. It turns the
// older log file into a pipe that stays open and empty, and waits until agentd reads that pipe.
func hangLog(m *machine, p *fakeplane.Plane) {
	m.t.Helper()
	path := m.data + "/log/agentd.log.1"
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		m.t.Fatal(err)
	}

	askForLog(p)
	m.waitFor("agentd to read its log", func() bool {
		f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			m.t.Cleanup(func() { f.Close() })
		}
		return err == nil
	})
}

func TestCheckInsGoOnWhileLogHangs(t *testing.T) { // R17
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	hangLog(m, p)
	nextCheckIns(t, p, 3)
	if exit := m.terminate(); exit != 0 {
		t.Fatalf("exit code %d", exit)
	}
}

func awaitReason(t *testing.T, p *fakeplane.Plane, reason string) {
	t.Helper()
	p.Await(t, "the reason "+reason, func(s seen) bool { return s.Body.Lifecycle.StopReason != nil && *s.Body.Lifecycle.StopReason == reason })
}

func TestHandoffAndDeletionHaveTheirReasons(t *testing.T) { // R11
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 }) // a restart before this would delay the next check-in
	for _, err := range []error{os.Remove(m.data + "/current"), os.Symlink(bin, m.data+"/current")} {
		if err != nil {
			t.Fatal(err)
		}
	}

	if _, err := m.client().Restart(t.Context()); err != nil {
		t.Fatal(err)
	}

	awaitReason(t, p, wire.ReasonHandoff)
	nextCheckIns(t, p, 1)

	p.Lock()
	p.Deleted = true
	p.Unlock()
	awaitReason(t, p, wire.ReasonRevoked)
}

// BenchmarkCheckInsWithSlowDisk measures the time between two check-ins, first with a working disk, and
// then while the read for a requested log hangs.
func BenchmarkCheckInsWithSlowDisk(b *testing.B) {
	for _, disk := range []string{"works", "hangs"} {
		b.Run(disk, func(b *testing.B) {
			m, p := benchMachine(b)
			if disk == "hangs" {
				hangLog(m, p)
			}

			var intervals []float64
			last := nextCheckIns(b, p, 5)[4]
			for b.Loop() {
				next := nextCheckIns(b, p, 1)[0]
				intervals, last = append(intervals, 1000*next.At.Sub(last.At).Seconds()), next
			}

			b.ReportMetric(median(intervals), "ms-median")
			b.ReportMetric(slices.Max(intervals), "ms-longest")
		})
	}
}

// BenchmarkIdleCheckInBodies counts the check-ins whose body equals that of the previous check-in. The benchmark makes the
// agent measure the host's capacity before each check-in, as the agent does by itself with the default interval.
// FLEET_BENCH_INTERVAL sets the time between two measurements.
func BenchmarkIdleCheckInBodies(b *testing.B) {
	m, p := benchMachine(b)
	interval, _ := time.ParseDuration(os.Getenv("FLEET_BENCH_INTERVAL"))
	c, last, same := m.client(), nextCheckIns(b, p, 5)[4], 0
	for b.Loop() {
		time.Sleep(interval)
		if _, err := c.RunProbes(b.Context()); err != nil {
			b.Fatal(err)
		}

		next := nextCheckIns(b, p, 1)[0]
		if next.Body.Capacity == nil {
			b.Fatal("the check has no capacity")
		}

		if reflect.DeepEqual(next.Body, last.Body) {
			same++
		} else {
			b.Logf("changed to %+v", *next.Body.Capacity)
		}
		last = next
	}

	b.ReportMetric(100*float64(same)/float64(b.N), "same-of-100")
}
