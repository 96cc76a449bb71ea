package watch

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxWatches limits the number of watches.
	maxWatches = 32
	// resumeTimeout is how long a watch keeps running after losing its reader, so that the client can reconnect.
	resumeTimeout = 2 * time.Minute
	// restartDelay is the delay before retrying a scan that lost events while it was still listing the tree.
	restartDelay = 500 * time.Millisecond
	// existsInterval is how often to check whether the watched directory still exists. The watch
	// keeps the directory open, and not every system reports the removal of an open directory.
	existsInterval = time.Second
)

// Target describes what to watch.
type Target struct {
	Dir   *os.File // the open directory; the watch closes it
	Path  string   // absolute path of Dir, for display
	Name  string   // watch only this entry; "" means the directory and everything below
	Real  bool     // true if Path may be opened by name, i.e. the client is not confined to a workspace
	Scope string   // the workspace of the client's token; only a client with the same scope can resume the watch

	Shallow bool // watch only the directory's own entries
	Initial bool // report existing entries first

	testHook func(step string) // called at points where tests change the tree
}

// same reports whether a client that requests the target o is allowed to resume a watch of t.
func (t *Target) same(o *Target) bool {
	samePath := t.Scope == o.Scope && t.Path == o.Path && t.Name == o.Name
	return samePath && t.Shallow == o.Shallow && t.Initial == o.Initial
}

// overflow is the error that ends a scan because changes may have been lost. A new scan follows.
type overflow struct{ reason string }

func (o overflow) Error() string { return "changes were lost: " + o.reason }

// Set holds the watches of an agent. It is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	watches map[string]*watch
	closed  bool
	running sync.WaitGroup
}

// watch is one running watch. Its goroutine appends each change to the `events` queue.
type watch struct {
	target      Target
	events      *events
	stop        context.CancelFunc
	unreadSince time.Time // when the reader disconnected; zero while a reader is connected
	expire      *time.Timer
}

// Open starts a watch. If `from` is an event token from an earlier watch, Open resumes that watch just after
// that event. If this is impossible, Open starts a new watch, which begins with an overflow event. Open takes
// ownership of t.Dir, even if it returns an error.
func (s *Set) Open(t Target, from string) (*Reader, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		t.Dir.Close()
		return nil, &wire.Refusal{Code: wire.CodeBusy, Msg: "the agent is stopping"}
	}

	if r := s.resume(&t, from); r != nil {
		t.Dir.Close()
		return r, nil
	}

	if err := s.makeRoom(); err != nil {
		t.Dir.Close()
		return nil, err
	}

	id := make([]byte, 12)
	rand.Read(id)
	ctx, cancel := context.WithCancel(context.Background())
	w := &watch{target: t, events: newEvents(hex.EncodeToString(id)), stop: cancel}
	first, err := begin(&w.target)
	if err != nil {
		cancel()
		t.Dir.Close()
		return nil, err
	}

	if s.watches == nil {
		s.watches = map[string]*watch{}
	}

	s.watches[w.events.id] = w
	s.running.Go(func() {
		defer t.Dir.Close()
		defer w.events.end()
		w.run(ctx, first, from != "")
	})

	reader, _ := w.events.attach(0)
	return &Reader{set: s, watch: w, number: reader}, nil
}

// resume returns a reader for the watch to which the token belongs, or nil.
func (s *Set) resume(t *Target, token string) *Reader {
	id, number, _ := strings.Cut(token, ".")
	w := s.watches[id]
	after, err := strconv.ParseUint(number, 10, 62)
	if w == nil || err != nil || !w.target.same(t) {
		return nil
	}

	reader, ok := w.events.attach(after)
	if !ok {
		return nil
	}

	w.unreadSince = time.Time{}
	if w.expire != nil {
		w.expire.Stop()
	}

	return &Reader{set: s, watch: w, number: reader}
}

// makeRoom frees a slot if maxWatches is reached. It ends the watch that has gone longest without a reader.
func (s *Set) makeRoom() error {
	if len(s.watches) < maxWatches {
		return nil
	}

	var oldest *watch
	for _, w := range s.watches {
		if !w.unreadSince.IsZero() && (oldest == nil || w.unreadSince.Before(oldest.unreadSince)) {
			oldest = w
		}
	}

	if oldest == nil {
		return &wire.Refusal{Code: wire.CodeBusy, Msg: fmt.Sprintf("too many watches (limit %d)", maxWatches)}
	}

	s.drop(oldest)
	return nil
}

func (s *Set) drop(w *watch) {
	w.stop()
	if w.expire != nil {
		w.expire.Stop()
	}
	delete(s.watches, w.events.id)
}

// DisconnectReaders disconnects all readers. The watches continue, so that clients can reconnect.
func (s *Set) DisconnectReaders() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		w.events.mu.Lock()
		w.events.reader++
		w.events.notify()
		w.events.mu.Unlock()
		s.keep(w)
	}
}

// keep lets w run for another resumeTimeout after its reader has disconnected, and then ends it.
func (s *Set) keep(w *watch) {
	w.unreadSince = time.Now()
	since := w.unreadSince
	w.expire = time.AfterFunc(resumeTimeout, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if w.unreadSince.Equal(since) {
			s.drop(w)
		}
	})
}

// Close ends all watches and waits for them.
func (s *Set) Close() {
	s.mu.Lock()
	s.closed = true
	for _, w := range s.watches {
		s.drop(w)
	}
	s.mu.Unlock()
	s.running.Wait()
}

// Reader reads the events of a watch.
type Reader struct {
	set    *Set
	watch  *watch
	number int
}

// Next waits for events and appends roughly `max` bytes of them to buf, as JSON lines. Once the watch has ended
// and every event has been read, Next returns buf unchanged. It fails if another reader has replaced this one.
func (r *Reader) Next(ctx context.Context, buf []byte, max int) ([]byte, error) {
	return r.watch.events.take(ctx, r.number, buf, max)
}

// Close disconnects the reader. The watch continues for a while, so that the client can
// reconnect.
func (r *Reader) Close() {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	if r.set.watches[r.watch.events.id] == r.watch && r.watch.events.detach(r.number) {
		r.set.keep(r.watch)
	}
}

// run scans the tree until ctx is done or the target is gone. Whenever events are lost, it sends an overflow
// event, which tells the client to discard its copy of the tree, and starts a new scan.
func (w *watch) run(ctx context.Context, first scan, lost bool) {
	t := &reporter{ctx: ctx, events: w.events, target: &w.target}
	if lost {
		t.report(wire.WatchEvent{Event: wire.WatchOverflow, Reason: wire.OverflowResume})
	}

	l := first
	for {
		var err error
		if l == nil {
			l, err = begin(&w.target)
		}
		if err == nil {
			t.ready = false
			err = l.run(ctx, t)
			l.close()
			l = nil
		}

		var o overflow
		switch {
		case ctx.Err() != nil:
			return
		case errors.As(err, &o):
			if t.waited && o.reason == wire.OverflowKernel {
				o.reason = wire.OverflowReader
			}
			t.waited = false
			t.report(wire.WatchEvent{Event: wire.WatchOverflow, Reason: o.reason})
			if !t.ready {
				select {
				case <-ctx.Done():
				case <-time.After(restartDelay):
				}
			}
		default:
			d := wire.ErrorDetail{Code: wire.CodeInternal, Message: fmt.Sprint(err)}
			if e := new(wire.Refusal); errors.As(err, &e) {
				d = wire.ErrorDetail{Code: e.Code, Message: e.Msg, Hint: e.Hint}
			}
			t.report(wire.WatchEvent{Event: wire.WatchEnded, Error: &d})
			return
		}
	}
}

// scan is one uninterrupted period of watching a tree. If events are lost, a new scan replaces it.
type scan interface {
	// run reports changes until the context ends. It returns an `overflow` error if events were lost and a new
	// scan is needed. Any other error ends the watch.
	run(ctx context.Context, t *reporter) error
	close()
}

// reporter adds the events of a scan to the queue of the watch.
type reporter struct {
	ctx    context.Context
	events *events
	target *Target
	ready  bool
	waited bool // true if a slow reader has blocked the queue since the last overflow
}

// reportChange is like report, but fails if the change has happened in a directory that has lost its path.
func (t *reporter) reportChange(ev wire.WatchEvent) error {
	if t.ready {
		if err := t.target.checkPath(); err != nil {
			return err
		}
	}
	return t.report(ev)
}

func (t *reporter) report(ev wire.WatchEvent) error {
	waited, err := t.events.append(t.ctx, ev)
	t.waited = t.waited || waited
	return err
}

// reportReady tells the client that it will get all changes from now on.
func (t *reporter) reportReady() error {
	t.ready = true
	return t.report(wire.WatchEvent{Event: wire.WatchReady, Root: wire.Bytes(t.target.Path)})
}

// includes reports whether the watch covers the top-level entry with the given name.
func (t *Target) includes(name string) bool { return t.Name == "" || t.Name == name }

// recursive reports whether subdirectories are watched too.
func (t *Target) recursive() bool { return t.Name == "" && !t.Shallow }

// checkExists returns an error if the directory has been removed, or has lost its path.
func (t *Target) checkExists() error {
	if st, err := t.Dir.Stat(); err == nil && isRemoved(st) {
		return goneError(t)
	}
	return t.checkPath()
}

// checkPath returns an error if the directory exists, but Path does not lead to it. The kernel reports nothing if a
// parent directory is renamed, a symbolic link in the path is changed, or a file system is mounted on the path.
func (t *Target) checkPath() error {
	named, err := os.Stat(t.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil // the path may still be right
	}

	opened, err := t.Dir.Stat()
	switch {
	case err != nil || isRemoved(opened): // the removal of its entries is still reported
		return nil
	case named == nil:
		return goneError(t)
	case !os.SameFile(named, opened):
		return wire.Refuse(wire.CodeWatchGone, "%s points to a different directory than when the watch started", t.Path).
			WithHint("start the watch again")
	}

	return nil
}

func isRemoved(dir fs.FileInfo) bool {
	st, ok := dir.Sys().(*syscall.Stat_t)
	return ok && st.Nlink == 0
}

func goneError(t *Target) error {
	return &wire.Refusal{Code: wire.CodeWatchGone, Msg: t.Path + " was deleted or moved"}
}
