package outputupload

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// machine has one session, and a depot that keeps the first copy of each object.
type machine struct {
	t        *testing.T
	dir      string
	key      *depot.AgeKey
	spool    *outputspool.Spool
	uploader *Uploader
	stop     func()

	mu       sync.Mutex
	finished bool
	answer   error // Put returns it after it has stored the object
	parts    []depot.OutputPart
	trailer  []byte
	complete bool
	sent     map[string]bool // the different bytes that Put has got
	dials    []bool          // whether each one was for a stuck upload
	closes   int
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newMachine(t *testing.T, usedBytes int64) *machine {
	m := &machine{t: t, dir: t.TempDir(), sent: map[string]bool{}}
	var err error
	m.key, err = depot.NewAgeKey()
	must(t, err)
	m.spool, err = outputspool.Create(filepath.Join(m.dir, shim.SpoolDir), 64<<20, true)
	must(t, err)

	d := &wire.OrderDepot{Readers: []string{m.key.PublicKey()}, ValidUntil: wire.HashedTime{Time: time.Now().Add(time.Hour)}}
	checkpoint := Checkpoint{OrderID: "o", Depot: *d, QuotaUsedBytes: usedBytes}
	must(t, os.WriteFile(filepath.Join(m.dir, shim.UploadFile), checkpoint.encode(), 0o600))

	m.start()
	t.Cleanup(func() {
		m.stop()
		m.spool.Close()
	})

	return m
}

func (m *machine) start() {
	m.uploader = &Uploader{Sessions: m, Dial: m.dial, IsPaused: func() bool { return false }, PlaneNow: time.Now, Log: hclog.NewNullLogger()}
	m.uploader.Init()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { m.uploader.Run(ctx) })
	m.stop = func() {
		cancel()
		running.Wait()
	}
}

func (m *machine) PendingUploadDirs() map[string]string {
	if !shim.HasMarker(m.dir, shim.UploadFile) {
		return nil
	}
	return map[string]string{"s": m.dir}
}

func (m *machine) IsOutputComplete(string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.finished
}

func (m *machine) dial(_ *wire.DepotGrant, stuck bool) Storage {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dials = append(m.dials, stuck)
	return m
}

func (m *machine) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closes++
}

func (m *machine) isConnected() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.dials) > m.closes
}

func (m *machine) ReplaceOutput(context.Context, depot.Slot, []byte) error {
	m.t.Error("only the built-in depot replaces output")
	return nil
}

func (m *machine) Put(_ context.Context, o depot.Object, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.sent[string(data)] = true
	body, last, err := o.Open(m.key, data)
	if err == nil && last && o.SequenceNumber == len(m.parts)+1 {
		m.trailer = body
		return m.answer
	}

	part, partErr := depot.ParseOutputPart(body)
	if err != nil || partErr != nil || o.SequenceNumber > len(m.parts) {
		m.t.Errorf("object %d after %d: %v, %v", o.SequenceNumber, len(m.parts), err, partErr)
	}

	if o.SequenceNumber == len(m.parts) {
		m.parts = append(m.parts, part)
		m.complete = last
	}

	return m.answer
}

// after changes the machine, and lets time pass.
func (m *machine) after(d time.Duration, change func()) {
	m.mu.Lock()
	change()
	m.mu.Unlock()
	m.uploader.NotifySessionChange()
	synctest.Sleep(d)
}

func (m *machine) print(text string) {
	_, _, err := m.spool.Append(outputspool.Stdout, append(make([]byte, outputspool.Headroom), text...))
	must(m.t, err)
}

// uploaded returns the output in the depot, with "…" for a gap and "$" for the end.
func (m *machine) uploaded() string {
	m.mu.Lock()
	defer m.mu.Unlock()

	var text strings.Builder
	var at int64
	for _, part := range m.parts {
		if part.Offset != at {
			text.WriteString("…")
		}
		at = part.Offset
		for _, piece := range part.Pieces {
			text.Write(piece.Data)
			at += int64(len(piece.Data))
		}
	}

	if m.complete {
		text.WriteString("$")
	}

	return text.String()
}

func (m *machine) want(uploaded string, pending bool) {
	m.t.Helper()
	if got := m.uploaded(); got != uploaded || (m.PendingUploadDirs() != nil) != pending {
		m.t.Errorf("want %.40q, got %.40q (%d bytes) and the uploads %v", uploaded, got, len(got), m.PendingUploadDirs())
	}
}

func TestOutputIsUploadedWhileOrderRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		m.after(time.Minute, func() { m.print("one ") })
		m.want("one ", true)
		m.after(0, func() {
			m.print("two")
			m.finished = true
		})
		m.want("one two$", false)
		if len(m.parts) != 2 {
			t.Errorf("a quiet order has cost %d objects", len(m.parts))
		}
	})
}

func TestIdleUploadLeavesItsConnectionToDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		must(t, os.MkdirAll(filepath.Join(m.dir, shim.PhasesDir), 0o700))
		record := func(name string) { must(t, shim.WriteDownloadStatus(m.dir, name, wire.OrderDownload{SizeBytes: 1})) }

		for _, step := range []struct {
			name            string
			change          func()
			wantsConnection bool
		}{
			{"without files", func() {}, true},
			{"during the download", func() { record(shim.ProgressFile) }, false},
			{"after the download", func() { record(shim.DownloadedFile); m.print("one") }, true},
		} {
			m.after(3*minPollInterval, step.change)
			if got := m.isConnected(); got != step.wantsConnection {
				t.Errorf("%s: connected = %t, want %t", step.name, got, step.wantsConnection)
			}
		}
		m.want("one", true)
	})
}

func TestLostAnswerAndRestartLoseNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		m.after(time.Minute, func() {
			m.print("one ")
			m.answer = errors.New("connection lost")
		})

		m.stop()
		m.print("two")
		m.finished = true
		m.start()
		m.after(time.Minute, func() {})
		m.after(maxRetryDelay, func() { m.answer = nil })
		m.want("one two$", false)
	})
}

func TestOnlyLongFailuresCountAsStuck(t *testing.T) { // R45
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		down := errors.New("no route")
		for i, step := range []struct {
			lasts time.Duration
			stuck bool
		}{{5 * time.Minute, false}, {15 * time.Minute, true}, {5 * time.Minute, false}} {
			m.after(step.lasts, func() {
				m.print("more")
				m.answer = down
			})
			if m.dials[len(m.dials)-1] != step.stuck {
				t.Errorf("step %d: got the dials %v", i, m.dials)
			}
			if step.stuck {
				m.after(maxRetryDelay, func() { m.answer = nil })
			}
		}
	})
}

func TestUploadEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		m.after(59*time.Minute, func() { m.answer = errors.New("no route") })
		m.want("", true)
		m.after(2*maxRetryDelay, func() {})
		m.want("", false)
	})
}

func TestOutputBeyondLimitKeepsItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, depot.MaxOutputBytes-depot.OutputReserveBytes-1)
		m.after(time.Minute, func() { m.print("start") })
		m.after(time.Minute, func() {
			for range 2 * depot.MaxPartBytes / outputspool.MaxRecord {
				m.print(strings.Repeat("x", outputspool.MaxRecord))
			}
		})
		m.want("start", true)
		m.after(0, func() { m.finished = true })
		m.want("start…"+strings.Repeat("x", depot.MaxPartBytes)+"$", false)
	})
}

func TestRepeatedUploadHasSameBytesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 0)
		text := strings.Repeat("x", depot.MaxNonResumableBytes)
		m.after(time.Minute, func() {
			m.print(text)
			m.finished = true
			m.answer = errors.New("connection lost")
		})

		m.stop()
		m.start()
		m.after(maxRetryDelay, func() { m.answer = nil })
		m.want(text+"$", false)
		if len(m.sent) != 1 || shim.HasMarker(m.dir, shim.SealedFile) {
			t.Errorf("the object was sealed %d times, or its file is left", len(m.sent))
		}
	})
}
