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
	// existenceCheckInterval is how often to check whether the watched directory still exists. The watch
	// keeps the directory open, and not every system reports the removal of an open directory.
	existenceCheckInterval = time.Second
)

// Target describes what to watch.
type Target struct {
	Dir            *os.File // the open directory; the watch closes it
	Path           string   // absolute path of Dir, for display
	OnlyEntryName  string   // watch only this entry; "" means the directory and everything below
	MayOpenByPath  bool     // true if Path may be opened by name, i.e. the client is not confined to a workspace
	TokenWorkspace string   // the workspace of the client's token; only a client with the same scope can resume the watch

	Shallow        bool // watch only the directory's own entries
	ReportExisting bool // report existing entries first

	testHook func(step string) // called at points where tests change the tree
}

// allowsResumeBy reports whether a client that requests the target o is allowed to resume a watch of t.
func (t *Target) allowsResumeBy(o *Target) bool {
	samePath := t.TokenWorkspace == o.TokenWorkspace && t.Path == o.Path && t.OnlyEntryName == o.OnlyEntryName
	return samePath && t.Shallow == o.Shallow && t.ReportExisting == o.ReportExisting
}

// overflowError is the error that ends a scan because changes may have been lost. A new scan follows.
type overflowError struct{ reason string }

func (o overflowError) Error() string { return "changes were lost: " + o.reason }

// Set holds the watches of an agent. It is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	watches map[string]*watch
	closed  bool
	running sync.WaitGroup
}

// watch is one running watch. Its goroutine appends each change to the `events` queue.
type watch struct {
	target         Target
	events         *eventQueue
	stop           context.CancelFunc
	disconnectedAt time.Time // when the reader disconnected; zero while a reader is connected
	expiryTimer    *time.Timer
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
	w := &watch{target: t, events: newEventQueue(hex.EncodeToString(id)), stop: cancel}
	first, err := startScan(&w.target)
	if err != nil {
		cancel()
		t.Dir.Close()
		return nil, err
	}

	if s.watches == nil {
		s.watches = map[string]*watch{}
	}

	s.watches[w.events.watchID] = w
	s.running.Go(func() {
		defer t.Dir.Close()
		defer w.events.end()
		w.run(ctx, first, from != "")
	})

	reader, _ := w.events.attach(0)
	return &Reader{set: s, watch: w, readerID: reader}, nil
}

// resume returns a reader for the watch to which the token belongs, or nil.
func (s *Set) resume(t *Target, token string) *Reader {
	id, number, _ := strings.Cut(token, ".")
	w := s.watches[id]
	after, err := strconv.ParseUint(number, 10, 62)
	if w == nil || err != nil || !w.target.allowsResumeBy(t) {
		return nil
	}

	reader, ok := w.events.attach(after)
	if !ok {
		return nil
	}

	w.disconnectedAt = time.Time{}
	if w.expiryTimer != nil {
		w.expiryTimer.Stop()
	}

	return &Reader{set: s, watch: w, readerID: reader}
}

// makeRoom frees a slot if maxWatches is reached. It ends the watch that has gone longest without a reader.
func (s *Set) makeRoom() error {
	if len(s.watches) < maxWatches {
		return nil
	}

	var oldest *watch
	for _, w := range s.watches {
		if w.disconnectedAt.IsZero() {
			continue
		}
		if oldest == nil || w.disconnectedAt.Before(oldest.disconnectedAt) {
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
	if w.expiryTimer != nil {
		w.expiryTimer.Stop()
	}
	delete(s.watches, w.events.watchID)
}

// DisconnectReaders disconnects all readers. The watches continue, so that clients can reconnect.
func (s *Set) DisconnectReaders() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		w.events.mu.Lock()
		w.events.readerID++
		w.events.notify()
		w.events.mu.Unlock()
		s.startExpiryTimer(w)
	}
}

// startExpiryTimer lets w run for another resumeTimeout after its reader has disconnected, and then ends it.
func (s *Set) startExpiryTimer(w *watch) {
	w.disconnectedAt = time.Now()
	since := w.disconnectedAt
	w.expiryTimer = time.AfterFunc(resumeTimeout, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if w.disconnectedAt.Equal(since) {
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
	set      *Set
	watch    *watch
	readerID int
}

// Next waits for events and appends roughly `max` bytes of them to buf, as JSON lines. Once the watch has ended
// and every event has been read, Next returns buf unchanged. It fails if another reader has replaced this one.
func (r *Reader) Next(ctx context.Context, buf []byte, max int) ([]byte, error) {
	return r.watch.events.take(ctx, r.readerID, buf, max)
}

// Close disconnects the reader. The watch continues for a while, so that the client can
// reconnect.
func (r *Reader) Close() {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	if r.set.watches[r.watch.events.watchID] == r.watch && r.watch.events.detach(r.readerID) {
		r.set.startExpiryTimer(r.watch)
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
			l, err = startScan(&w.target)
		}
		if err == nil {
			t.sentReady = false
			err = l.run(ctx, t)
			l.close()
			l = nil
		}

		var o overflowError
		switch {
		case ctx.Err() != nil:
			return
		case errors.As(err, &o):
			if t.blockedBySlowReader && o.reason == wire.OverflowKernel {
				o.reason = wire.OverflowReader
			}
			t.blockedBySlowReader = false
			t.report(wire.WatchEvent{Event: wire.WatchOverflow, Reason: o.reason})
			if !t.sentReady {
				select {
				case <-ctx.Done():
				case <-time.After(restartDelay):
				}
			}
		default:
			d := wire.ErrorDetail{Code: wire.CodeInternal, Message: fmt.Sprint(err)}
			if e, ok := errors.AsType[*wire.Refusal](err); ok {
				d = wire.ErrorDetail{Code: e.Code, Message: e.Msg, Hint: e.Hint}
			}
			t.report(wire.WatchEvent{Event: wire.WatchEnded, Error: &d})
			return
		}
	}
}

// scan is one uninterrupted period of watching a tree. If events are lost, a new scan replaces it.
type scan interface {
	// run reports changes until the context ends. It returns an overflowError if events were lost and a new
	// scan is needed. Any other error ends the watch.
	run(ctx context.Context, t *reporter) error
	close()
}

// reporter adds the events of a scan to the queue of the watch.
type reporter struct {
	ctx                 context.Context
	events              *eventQueue
	target              *Target
	sentReady           bool
	blockedBySlowReader bool // true if a slow reader has blocked the queue since the last overflow
}

// checkPathAndReport is like report, but fails if the change has happened in a directory that has lost its path.
func (r *reporter) checkPathAndReport(ev wire.WatchEvent) error {
	if r.sentReady {
		if err := r.target.checkPathUnchanged(); err != nil {
			return err
		}
	}
	return r.report(ev)
}

func (r *reporter) report(ev wire.WatchEvent) error {
	waited, err := r.events.append(r.ctx, ev)
	r.blockedBySlowReader = r.blockedBySlowReader || waited
	return err
}

// reportReady tells the client that it will get all changes from now on.
func (r *reporter) reportReady() error {
	r.sentReady = true
	return r.report(wire.WatchEvent{Event: wire.WatchReady, WatchedRoot: wire.Bytes(r.target.Path)})
}

// includesTopLevel reports whether the watch covers the top-level entry with the given name.
func (t *Target) includesTopLevel(name string) bool {
	return t.OnlyEntryName == "" || t.OnlyEntryName == name
}

// recursive reports whether subdirectories are watched too.
func (t *Target) recursive() bool { return t.OnlyEntryName == "" && !t.Shallow }

// checkStillAtPath returns an error if the directory has been removed, or has lost its path.
func (t *Target) checkStillAtPath() error {
	if st, err := t.Dir.Stat(); err == nil && isRemoved(st) {
		return goneError(t)
	}
	return t.checkPathUnchanged()
}

// checkPathUnchanged returns an error if the directory exists, but Path does not lead to it. The kernel reports nothing if a
// parent directory is renamed, a symbolic link in the path is changed, or a file system is mounted on the path.
func (t *Target) checkPathUnchanged() error {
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
		return wire.NewRefusal(wire.CodeWatchGone, "%s points to a different directory than when the watch started", t.Path).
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
