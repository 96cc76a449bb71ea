package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func chain(n int) []wire.AuditEntry {
	head := Genesis
	var all []wire.AuditEntry
	for i := range n {
		e := NextEntry(head, Event{
			At:      time.Unix(int64(i), 123456789),
			Actor:   "person:dana",
			Action:  "machine.admit",
			Subject: fmt.Sprint(i),
			Detail:  map[string]string{"b": "<2>", "a": "1"},
		})
		all, head = append(all, e), HeadAt(e)
	}

	return all
}

func verify(all []wire.AuditEntry) error {
	head := Genesis
	for _, e := range all {
		var err error
		if head, err = VerifyNext(head, e); err != nil {
			return err
		}
	}
	return nil
}

func TestAlteredChainIsDetected(t *testing.T) {
	if err := verify(chain(5)); err != nil {
		t.Fatal(err)
	}

	for name, alter := range map[string]func([]wire.AuditEntry) []wire.AuditEntry{
		"actor":   func(c []wire.AuditEntry) []wire.AuditEntry { c[2].Actor = "person:mo"; return c },
		"detail":  func(c []wire.AuditEntry) []wire.AuditEntry { c[2].Detail = map[string]string{"a": "2"}; return c },
		"time":    func(c []wire.AuditEntry) []wire.AuditEntry { c[2].At.Time = c[2].At.Add(time.Second); return c },
		"removed": func(c []wire.AuditEntry) []wire.AuditEntry { return append(c[:2:2], c[3:]...) },
		"swapped": func(c []wire.AuditEntry) []wire.AuditEntry { c[2], c[3] = c[3], c[2]; return c },
		"relinked": func(c []wire.AuditEntry) []wire.AuditEntry {
			e := NextEntry(HeadAt(c[1]), Event{Actor: "person:mo"})
			c[2] = e
			return c
		},
	} {
		if err := verify(alter(chain(5))); err == nil {
			t.Errorf("%s: not detected", name)
		}
	}
}

// source is an audit log that grows.
type source struct {
	mu      sync.Mutex
	entries []wire.AuditEntry
	changed chan struct{}
	file    string // the sink's file, if the test expects it to be set aside
}

func (s *source) EntriesAfter(_ context.Context, seq uint64) (wire.Audit, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := min(len(s.entries), int(seq)+2)
	log := wire.Audit{Head: Genesis, Entries: s.entries[min(int(seq), end):end]}
	if len(s.entries) > 0 {
		log.Head = HeadAt(s.entries[len(s.entries)-1])
	}
	return log, s.changed, nil
}

func (s *source) RenameDivergedSinkFile(context.Context, wire.AuditEntry) error {
	if s.file == "" {
		return errors.New("the log has not gone back in time")
	}
	return os.Rename(s.file, s.file+".aside")
}

func TestSinkStartsOverAfterRollback(t *testing.T) {
	for name, entries := range map[string]int{"shorter": 3, "as long": 5, "longer": 7} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				before := chain(5)
				after := slices.Clone(before[:2])
				for len(after) < entries {
					after = append(after, NextEntry(HeadAt(after[len(after)-1]), Event{At: time.Now(), Action: "other"}))
				}

				src := &source{entries: before, changed: make(chan struct{}), file: filepath.Join(t.TempDir(), "audit.log")}
				sink, err := OpenSink(src.file, Genesis)
				if err != nil {
					t.Fatal(err)
				}

				go sink.Run(t.Context(), src)
				synctest.Wait()
				src.grow(after)
				synctest.Wait()

				for path, want := range map[string][]wire.AuditEntry{src.file + ".aside": before, src.file: after} {
					text, _ := os.ReadFile(path)
					got, err := VerifyCopy(bytes.NewReader(text), func(wire.AuditEntry) bool { return true })
					if err != nil || got.FirstSeq != 1 || got.Last != HeadAt(want[len(want)-1]) {
						t.Errorf("%s has the entries %+v (%v), want a whole log of %d", path, got, err, len(want))
					}
				}
			})
		})
	}
}

func (s *source) grow(all []wire.AuditEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = all
	close(s.changed)
	s.changed = make(chan struct{})
}

func TestSinkContinuesAfterLastEntry(t *testing.T) { synctest.Test(t, sinkContinues) }

func sinkContinues(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.jsonl")
	all := chain(9)
	src := &source{entries: all[:3], changed: make(chan struct{})}

	follow := func(want int, during func()) {
		t.Helper()
		s, err := OpenSink(file, Genesis)
		if err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { s.Run(ctx, src); close(done) }()
		during()
		synctest.Wait()
		if b, err := os.ReadFile(file); err != nil || strings.Count(string(b), "\n") != want {
			t.Fatalf("%v\n%s", err, b)
		}

		cancel()
		<-done
	}

	follow(5, func() { src.grow(all[:5]) })
	// Append an incomplete line, as a crash can leave it.
	f, err := os.OpenFile(file, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	f.WriteString(`{"seq":6,"at":`)
	f.Close()
	follow(9, func() { src.grow(all) })

	b, _ := os.ReadFile(file)
	for i, line := range strings.Split(strings.TrimSpace(string(b)), "\n") {
		if !strings.HasPrefix(line, fmt.Sprintf(`{"seq":%d,`, i+1)) {
			t.Errorf("line %d: %s", i+1, line)
		}
	}

	os.WriteFile(file, []byte("no entry\n"), 0o600)
	if _, err := OpenSink(file, Genesis); err == nil {
		t.Error("a file with other content was accepted")
	}
}

func TestSinkContinuesInNewFileAfterReopen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "audit.jsonl")
		all := chain(5)
		src := &source{entries: all[:2], changed: make(chan struct{})}

		s, err := OpenSink(file, Genesis)
		if err != nil {
			t.Fatal(err)
		}

		go s.Run(t.Context(), src)
		synctest.Wait()

		// A directory is in the way at first, so the sink must try again and lose nothing.
		if err := errors.Join(os.Rename(file, file+".1"), os.Mkdir(file, 0o700)); err != nil {
			t.Fatal(err)
		}

		s.RequestReopen()
		synctest.Wait()
		src.grow(all)
		if s.Err() == nil || os.Remove(file) != nil {
			t.Fatal("the sink reports no error")
		}

		synctest.Sleep(retryDelay)
		for name, want := range map[string]int{file + ".1": 2, file: 3} {
			if text, _ := os.ReadFile(name); strings.Count(string(text), "\n") != want {
				t.Errorf("%s should have %d entries:\n%s", name, want, text)
			}
		}
	})
}
