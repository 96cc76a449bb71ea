//go:build !portable

package watch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

// If a client stops reading, the queues fill up to their limits, and further changes are lost. When
// the client reads again, it gets the queued events, then an overflow event, and then the whole
// tree again.
func TestStalledReaderGetsOverflow(t *testing.T) { // R35
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/a", nil, 0o600), os.WriteFile(dir+"/b", nil, 0o600))
	s := newSet(t)
	f := startWatch(t, s, Target{Path: dir, ReportExisting: true})
	w := f.r.watch

	// First fill the reader's queue, in steps that fit into the kernel's queue. If the kernel's queue overflowed
	// earlier, the overflow would have another reason.
	const step = 4000
	for sent, full := 0, false; !full; {
		for range step / 2 {
			must(t, os.Chmod(dir+"/a", 0o600), os.Chmod(dir+"/b", 0o600))
		}

		sent += step
		if !programs.Await(waitTimeout, func() bool {
			w.events.mu.Lock()
			defer w.events.mu.Unlock()
			full = w.events.unsentBytes >= maxUnsent
			return full || len(w.events.encodedEvents) >= sent
		}) {
			t.Fatal("the changes are not reported")
		}
	}

	const more = maxQueue/noticeOverhead + 1<<15 // more changes than fit into all queues
	for range more / 2 {                         // alternate between two files, because the kernel merges repeated changes of one file
		must(t, os.Chmod(dir+"/a", 0o600), os.Chmod(dir+"/b", 0o600))
	}

	w.events.mu.Lock()
	held := w.events.unsentBytes + w.events.sentRetainedBytes
	w.events.mu.Unlock()

	if held > maxUnsent+maxRetained+64<<10 {
		t.Errorf("%d bytes of events are in use", held)
	}

	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	if m.HeapAlloc > 96<<20 {
		t.Errorf("%d MiB are in use", m.HeapAlloc>>20)
	}

	must(t, os.Remove(dir+"/b"), os.WriteFile(dir+"/c", nil, 0o600))
	for {
		if ev := f.next(); ev.Event == wire.WatchOverflow {
			if ev.Reason != wire.OverflowReader {
				t.Errorf("the reason is %s", ev.Reason)
			}
			break
		}
	}

	known := &replica{entries: map[string]bool{}}
	for {
		ev := f.next()
		known.apply(ev)
		if ev.Event == wire.WatchReady {
			break
		}
	}

	if _, b := known.entries["b"]; b || len(known.entries) != 2 {
		t.Errorf("known entries: got %v, want two, without b", known.entries)
	}
}

// A client that reconnects gets every event once. If that is impossible, it gets an
// overflow.
func TestReaderResumesWatch(t *testing.T) { // R35
	dir := t.TempDir()
	s := newSet(t)
	f := startWatch(t, s, Target{Path: dir})
	must(t, os.Mkdir(dir+"/a", 0o700), os.Mkdir(dir+"/b", 0o700), os.Mkdir(dir+"/c", 0o700))
	token := f.next().ResumeToken
	f.want("created b/") // the client resumes from the token before this event, so it must get the event again
	f.r.Close()
	must(t, os.Mkdir(dir+"/d", 0o700))

	again := func(target Target, from string) *follower {
		t.Helper()
		target.Dir = open(t, target.Path)
		r, err := s.Open(target, from)
		must(t, err)
		return &follower{t: t, r: r}
	}

	two := again(Target{Path: dir}, token)
	two.want("created b/", "created c/", "created d/")

	// A client can reconnect before agentd notices the loss of the old connection. The new reader
	// replaces the old one.
	three := again(Target{Path: dir}, token)
	if _, err := two.r.Next(t.Context(), nil, 1); !errors.Is(err, errReaderReplaced) {
		t.Errorf("Next(nil, 1): got %v, want errReaderReplaced", err)
	}

	two.r.Close()
	three.want("created b/", "created c/", "created d/")
	s.DisconnectReaders() // as agentd does when it exits
	if _, err := three.r.Next(t.Context(), nil, 1); !errors.Is(err, errReaderReplaced) {
		t.Errorf("Next(nil, 1): got %v, want errReaderReplaced", err)
	}

	last := again(Target{Path: dir}, token)
	last.want("created b/")
	for _, from := range []string{"x", "x.1", ".", token[:len(token)-1] + "900", token + "0000000000000000000000", "\x00.-1"} {
		again(Target{Path: dir}, from).want("overflow resume", "ready")
	}

	for _, other := range []Target{{Path: dir, Shallow: true}, {Path: dir, OnlyEntryName: "a"}, {Path: dir + "/a"}} {
		again(other, token).want("overflow resume", "ready")
	}

	all := again(Target{Path: dir, ReportExisting: true}, token)
	all.want("overflow resume")
	known := &replica{entries: map[string]bool{}}
	for ev := all.next(); ev.Event != wire.WatchReady; ev = all.next() {
		known.apply(ev)
	}

	if len(known.entries) != 4 {
		t.Errorf("known.entries = %v, want 4 entries", known.entries)
	}
}

// The queue discards the oldest sent events. A client that tries to resume before a discarded event cannot attach,
// and so gets an overflow event.
func TestOldSentEventsAreDeleted(t *testing.T) {
	e := newEventQueue("x")
	reader, _ := e.attach(0)
	name := strings.Repeat("n", 1000)
	for i := range 3 * maxRetained / len(name) {
		if _, err := e.append(t.Context(), wire.WatchEvent{Event: wire.WatchCreated, Path: wire.Bytes(name)}); err != nil {
			t.Fatal(err)
		}
		if _, err := e.take(t.Context(), reader, nil, 1); err != nil {
			t.Fatalf("take(reader, nil, 1) failed: %v, %v", i, err)
		}
	}

	if e.sentRetainedBytes > maxRetained || e.unsentBytes != 0 || len(e.encodedEvents)*len(name) > maxRetained {
		t.Errorf("%d bytes and %d lines are kept, %d unsent", e.sentRetainedBytes, len(e.encodedEvents), e.unsentBytes)
	}
	if _, ok := e.attach(1); ok {
		t.Error("the second event was not deleted")
	}

	last := e.nextSendSeq - 1
	if _, ok := e.attach(last - 10); !ok {
		t.Error("the last ten events were deleted")
	}

	if _, ok := e.attach(last + 1); ok {
		t.Error("a token of a future event was accepted")
	}
}

func TestRepeatedUnsentChangesAreMerged(t *testing.T) {
	e := newEventQueue("x")
	say := func(event, path string) {
		e.append(t.Context(), wire.WatchEvent{Event: event, Path: wire.Bytes(path)})
	}
	for range 3 {
		say(wire.WatchModified, "a")
	}

	say(wire.WatchModified, "b")
	say(wire.WatchModified, "a")
	say(wire.WatchCreated, "a")
	say(wire.WatchCreated, "a")
	if len(e.encodedEvents) != 5 {
		t.Fatalf("e.encodedEvents = %q, want 5 entries", e.encodedEvents)
	}

	reader, _ := e.attach(0)
	e.append(t.Context(), wire.WatchEvent{Event: wire.WatchModified, Path: "a"})
	e.take(t.Context(), reader, nil, 1<<20)
	say(wire.WatchModified, "a") // not merged with the equal event before it, because a reader has already taken that event
	if len(e.encodedEvents) != 7 {
		t.Errorf("e.encodedEvents = %q, want 7 entries", e.encodedEvents)
	}
}

func TestRemovedOrMovedDirectoryEndsWatch(t *testing.T) { // R35
	for name, end := range map[string]func(dir string) error{
		"removed": os.Remove,
		"moved":   func(dir string) error { return os.Rename(dir, dir+"-moved") },
	} {
		dir := t.TempDir() + "/d"
		must(t, os.Mkdir(dir, 0o700))
		f := startWatch(t, newSet(t), Target{Path: dir})
		must(t, end(dir))

		var ev wire.WatchEvent
		for ev = f.next(); ev.Event == wire.WatchAttributes; ev = f.next() {
		}

		if ev.Event != wire.WatchEnded || ev.Error.Code != wire.CodeWatchGone {
			t.Errorf("%s: got %s, want ev.Event = wire.WatchEnded and ev.Error.Code = wire.CodeWatchGone", name, describe(ev))
		}
		if b, err := f.r.Next(t.Context(), nil, 1); err != nil || len(b) != 0 {
			t.Errorf("%s: after the end: %q, %v", name, b, err)
		}
		f.r.Close()
	}
}

// A watch with Target.OnlyEntryName set reports changes to whichever entry has that name at the time, and to no other entry.
func TestSingleFileIsWatchedByName(t *testing.T) { // R35
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/f", nil, 0o600), os.Mkdir(dir+"/d", 0o700))
	f := startWatch(t, newSet(t), Target{Path: dir, OnlyEntryName: "f"})
	must(t, os.WriteFile(dir+"/g", []byte("x"), 0o600), os.Mkdir(dir+"/d/e", 0o700),
		os.Rename(dir+"/g", dir+"/f"), os.Chmod(dir, 0o711), os.Chmod(dir+"/f", 0o640),
		os.Rename(dir+"/f", dir+"/h"), os.Rename(dir+"/h", dir+"/i"), os.Mkdir(dir+"/f", 0o700), os.Mkdir(dir+"/f/x", 0o700), os.RemoveAll(dir+"/f"))
	f.want("created f", "attributes f", "removed f", "created f/", "removed f/")
}

func TestShallowReportsOnlyDirectEntries(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/d/e", 0o700))
	f := startWatch(t, newSet(t), Target{Path: dir, Shallow: true})
	must(t, os.WriteFile(dir+"/d/x", nil, 0o600), os.Mkdir(dir+"/n", 0o700), os.Mkdir(dir+"/n/o", 0o700), os.Remove(dir+"/n/o"), os.Rename(dir+"/n", dir+"/m"))
	f.want("created n/", "renamed n m/")
}

// A symlink is an entry like any other, and the watch does not follow it, even if it
// replaces a directory that is being opened.
func TestSymlinksAreNotFollowed(t *testing.T) { // R33, R35
	dir, out := t.TempDir(), t.TempDir()
	must(t, os.Symlink(out, dir+"/l"), os.Mkdir(out+"/secret", 0o700))
	swaps := 0

	f := startWatch(t, newSet(t), Target{Path: dir, ReportExisting: true, testHook: func(string) {
		if swaps++; swaps%2 == 1 { // replace what is being opened with a symlink, and then with a new directory
			os.Remove(dir + "/n")
			os.Symlink(out, dir+"/n")
		} else {
			os.Remove(dir + "/n")
			os.Mkdir(dir+"/n", 0o700)
		}
	}})

	known := &replica{entries: map[string]bool{}}
	for range 50 {
		os.RemoveAll(dir + "/n")
		os.Mkdir(dir+"/n", 0o700)
	}

	must(t, os.WriteFile(out+"/secret/x", nil, 0o600))
	f.sync(known, dir)
	for _, line := range f.seen {
		if strings.Contains(line, "secret") || strings.Contains(line, "/x") {
			t.Errorf("unexpected event: %s", line)
		}
	}
}

// At the limit, a new watch replaces a watch that has no reader.
func TestNumberOfWatchesIsLimited(t *testing.T) {
	dir := t.TempDir()
	s := newSet(t)
	var all []*follower
	for range maxWatches {
		all = append(all, startWatch(t, s, Target{Path: dir}))
	}

	var refused *wire.Refusal
	if _, err := s.Open(Target{Dir: open(t, dir), Path: dir}, ""); !errors.As(err, &refused) || refused.Code != wire.CodeBusy {
		t.Fatalf("Open beyond the limit: got %v, want a refusal as busy", err)
	}

	all[3].r.Close()
	all[5].r.Close()
	startWatch(t, s, Target{Path: dir})
	startWatch(t, s, Target{Path: dir})
	if _, err := s.Open(Target{Dir: open(t, dir), Path: dir}, ""); !errors.As(err, &refused) {
		t.Fatalf("Open: got %v, want a refusal", err)
	}

	s.Close()
	if _, err := s.Open(Target{Dir: open(t, dir), Path: dir}, ""); err == nil {
		t.Error("a closed set opened a watch")
	}

	for _, f := range all { // every reader gets an end or an error
		for {
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			b, err := f.r.Next(ctx, nil, 1)
			cancel()
			if err != nil && !errors.Is(err, errReaderReplaced) {
				t.Fatalf("watch: got %v, want no error or errReaderReplaced", err)
			}
			if len(b) == 0 {
				break
			}
		}
	}
}

func TestWatchErrorNamesLimitAndRemedy(t *testing.T) {
	for err, words := range map[error]string{unix.ENOSPC: "fs.inotify.max_user_watches", unix.EMFILE: "fs.inotify.max_user_instances"} {
		var e *wire.Refusal
		if !errors.As(watchError(err, "/p"), &e) || e.Code != wire.CodeWatchLimit || !strings.Contains(e.Msg, words) || !strings.Contains(e.Hint, words) {
			t.Errorf("watchError: got error %v, %+v; want a refusal that names the limit and the remedy", err, e)
		}
	}
	var e *wire.Refusal
	if !errors.As(watchError(fmt.Errorf("x: %w", unix.EACCES), "/p"), &e) || e.Code != wire.CodeForbidden {
		t.Errorf("watchError(EACCES): got %+v, want a refusal as forbidden", e)
	}
}
