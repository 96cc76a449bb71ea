//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

var errEnough = errors.New("enough events")

// The command prints existing entries, changes, and the end of the watch.
func TestWatchCommand(t *testing.T) { // R35
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	dir := m.root + "/watched"
	if err := os.MkdirAll(dir+"/a", 0o700); err != nil {
		t.Fatal(err)
	}

	var got []string
	act := writerFunc(func(p []byte) (int, error) {
		var ev wire.WatchEvent
		if err := json.Unmarshal(p, &ev); err != nil || ev.Schema != wire.SchemaWatch || ev.Machine != "m_x" || ev.ResumeToken == "" {
			return 0, fmt.Errorf("%w: %s", err, p)
		}

		line := ev.Event + " " + string(ev.FromPath) + " " + string(ev.Path)
		got = append(got, strings.TrimSpace(line))
		switch line {
		case "ready  ":
			return len(p), os.Mkdir(dir+"/new", 0o700)
		case "created  new":
			return len(p), os.Rename(dir+"/new", dir+"/a/\xff")
		case "renamed new a/\xff":
			return len(p), os.Remove(dir + "/a/\xff")
		case "removed  a/\xff":
			return len(p), os.Rename(dir, dir+"-moved")
		}

		return len(p), nil
	})

	errOut, exit := m.fleetTo(act, cliTarget{m}, "", "file", "watch", "--json", "--initial", "box:"+dir)
	if want := []string{"exists  a", "ready", "created  new", "renamed new a/\xff",
		"removed  a/\xff", "ended"}; !slices.Equal(got, want) || exit != fault.NotFound ||
		!strings.Contains(errOut, wire.CodeWatchGone) {
		t.Errorf("%q, exit %d: %s", got, exit, errOut)
	}

	for words, want := range map[string]int{"watch box:" + dir: 5, "watch box": 2, "watch box:/dev/null/x": 9} {
		if out, errOut, exit := m.fleet("", append([]string{"file"}, strings.Fields(words)...)...); exit != want {
			t.Errorf("%s: exit %d: %s%s", words, exit, out, errOut)
		}
	}
}

// The client gets each event once and in order, even if connections are lost. If the agent was restarted, an overflow
// event tells the client that it may have missed events.
func TestWatchContinuesAfterLostConnections(t *testing.T) { // R35
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	dir := m.root + "/watched"
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	d := &cuttingDialer{machine: m, cuts: []int64{3000, 10, 400, 20_000, 60_000, 1}}
	c := agentclient.New(d)
	defer c.Close()

	const n = 3000
	name := func(i int) wire.Bytes { return wire.Bytes(fmt.Sprintf("%04d-%s", i, strings.Repeat("n", 40))) }
	seen, notices := 0, []string{}
	err := c.Watch(ctx(t), agentclient.WatchOptions{Path: dir, OnNotice: func(text string) { notices = append(notices, text) }}, func(ev wire.WatchEvent) error {
		switch {
		case ev.Event == wire.WatchReady:
			for i := range n {
				if err := os.Symlink("x", dir+"/"+string(name(i))); err != nil {
					return err
				}
			}
		case ev.Event != wire.WatchCreated || ev.Path != name(seen):
			return fmt.Errorf("after %d events: %+v", seen, ev)
		default:
			if seen++; seen == n {
				return errEnough
			}
		}

		return nil
	})
	if !errors.Is(err, errEnough) || len(d.cuts) != 0 || !slices.Contains(notices, "reconnected") {
		t.Fatalf("%v; %d connections were not cut; %q", err, len(d.cuts), notices)
	}

	var events []string
	err = m.client().Watch(ctx(t), agentclient.WatchOptions{Path: dir, ReportExisting: true}, func(ev wire.WatchEvent) error {
		if ev.Event != wire.WatchExists {
			events = append(events, strings.TrimSpace(ev.Event+" "+ev.Reason))
		}

		switch {
		case len(events) == 1 && ev.Event == wire.WatchReady:
			m.kill()
			if err := os.Mkdir(dir+"/meanwhile", 0o700); err != nil {
				return err
			}
			m.start()
		case ev.Event == wire.WatchReady:
			return os.Mkdir(dir+"/after", 0o700)
		case ev.Event == wire.WatchCreated:
			return errEnough
		}

		return nil
	})

	if want := []string{"ready", "overflow resume", "ready", "created"}; !errors.Is(err, errEnough) || !slices.Equal(events, want) {
		t.Errorf("Watch: got error %v, events %q; want errEnough and events %v", err, events, want)
	}
}

func TestWatchEndsWhenAgentExits(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	err := m.client().Watch(ctx(t), agentclient.WatchOptions{Path: m.root, Shallow: true, ReconnectTimeout: -1}, func(ev wire.WatchEvent) error {
		if ev.Event != wire.WatchReady {
			return nil
		}
		if exit := m.terminate(); exit != 0 {
			return fmt.Errorf("exit %d", exit)
		}
		return nil
	})
	if fault.Of(err).ExitStatus != fault.Unreachable {
		t.Errorf("Watch: got %v, want exit fault.Unreachable", err)
	}
}

// Either all events arrive, or an overflow is reported and the client gets the whole
// directory again.
func TestHundredThousandConcurrentChanges(t *testing.T) { // R35
	tier.BeforeRelease(t)
	m, _, _ := installed(t)
	m.start()
	const n = 100_000
	came, overflows, took := changeBurst(t, m, n)
	if came != n {
		t.Errorf("the client knows %d of %d names", came, n)
	}
	t.Logf("%d changes: %d overflows, the last one came %v after the first was made", n, overflows, took)
	if rss := statusKiB(t, m.cmd.Process.Pid, "VmHWM"); rss > 96<<10 {
		t.Errorf("the agent uses %.0f KiB", rss)
	}
}

// changeBurst creates n files as fast as possible while a client watches the directory. It returns
// how many files were reported to the client (`came`), the number of overflows, and the duration.
func changeBurst(t testing.TB, m *machine, n int) (came, overflows int, took time.Duration) {
	t.Helper()
	dir, err := os.MkdirTemp(m.root, "burst")
	if err != nil {
		t.Fatal(err)
	}

	made := make(chan error, 1)
	var began time.Time
	known := map[wire.Bytes]bool{}

	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	err = m.client().Watch(ctx, agentclient.WatchOptions{Path: dir, ReportExisting: true}, func(ev wire.WatchEvent) error {
		switch ev.Event {
		case wire.WatchReady:
			if began.IsZero() {
				began = time.Now()
				go func() {
					for i := range n {
						if err := unix.Mknod(fmt.Sprintf("%s/%06d", dir, i), unix.S_IFREG|0o600, 0); err != nil {
							made <- err
							return
						}
					}
					made <- nil
				}()
			}
		case wire.WatchOverflow:
			clear(known)
			overflows++
		case wire.WatchCreated, wire.WatchExists:
			known[ev.Path] = true
		}

		if len(known) == n {
			took = time.Since(began)
			return errEnough
		}

		return nil
	})

	if err := errors.Join(<-made, err); !errors.Is(err, errEnough) {
		t.Fatalf("got %v, want errEnough", err)
	}

	return len(known), overflows, took
}

// BenchmarkWatchNotice measures the time from a change to its event at a client on the
// agent's socket.
func BenchmarkWatchNotice(b *testing.B) {
	m, _ := benchMachine(b)
	dir := m.root + "/watched"
	if err := os.MkdirAll(dir+"/a/b/c", 0o700); err != nil {
		b.Fatal(err)
	}

	var took []float64
	var began time.Time
	i := 0
	change := func() error {
		i++
		began = time.Now()
		return os.Mkdir(fmt.Sprintf("%s/a/b/c/%d", dir, i), 0o700)
	}

	err := m.client().Watch(b.Context(), agentclient.WatchOptions{Path: dir}, func(ev wire.WatchEvent) error {
		if ev.Event == wire.WatchCreated {
			took = append(took, float64(time.Since(began).Microseconds())/1000)
			time.Sleep(time.Millisecond) // measure one change at a time
		}
		if !b.Loop() {
			return errEnough
		}
		return change()
	})
	if !errors.Is(err, errEnough) {
		b.Fatalf("Watch: got %v, want errEnough", err)
	}

	slices.Sort(took)
	b.ReportMetric(took[len(took)/2], "ms-median")
	b.ReportMetric(took[len(took)*99/100], "ms-p99")
}

// BenchmarkWatchBurst measures a hundred thousand changes at once.
func BenchmarkWatchBurst(b *testing.B) {
	m, _ := benchMachine(b)
	const n = 100_000
	lost := 0
	var took time.Duration
	for b.Loop() {
		_, overflows, t := changeBurst(b, m, n)
		lost, took = lost+overflows, took+t
	}
	b.ReportMetric(float64(lost)/float64(b.N), "overflows")
	b.ReportMetric(float64(n*b.N)/took.Seconds(), "changes/s")
}
