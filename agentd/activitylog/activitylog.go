// Package activitylog keeps the record of who has done what on a machine.
//
// The record is one private file of JSON lines, each a wire.Activity. A session or copy has one line that is written before
// it starts, and one for its end.
//
// # Invariants
//
//   - The record has no input, output or value of a variable. Arguments reach only the file, and no log.
//   - The file never exceeds wire.MaxActivityRecord. A full file is replaced by its newer three quarters, with a rename.
//   - A line that a crash has cut off damages no other line. Lines are not flushed, so a power cut can lose the last ones.
//   - A failure to record stops no work, because users need sessions to repair a full disk. Syslog still gets its line.
//
// The package must not know HTTP, or how sessions run.
package activitylog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

const (
	// repeatWindow is how long AddUnlessRecent skips an equal activity, and maxRecent how many activities it remembers.
	repeatWindow  = 10 * time.Minute
	maxRecent     = 64
	maxNameBytes  = 128 // bytes
	syslogTimeout = 100 * time.Millisecond
	// authprivInfo is the priority of a line for syslog (RFC 3164, section 4.1.1).
	authprivInfo = 10<<3 | 6
)

// Record is the activity record of one agent. It is safe for concurrent use. A nil Record records nothing.
type Record struct {
	Path         string
	SyslogSocket string // the path of syslog's socket, or ""
	Log          hclog.Logger

	mu             sync.Mutex
	writesFailing  bool
	recentAddTimes map[string]time.Time
}

// InDataDir returns the record of the agent with this data directory.
func InDataDir(data string, log hclog.Logger) *Record {
	return &Record{Path: filepath.Join(data, agentpath.ActivityFile), SyslogSocket: systemSyslog(), Log: log}
}

func systemSyslog() string {
	if runtime.GOOS == "darwin" {
		return "/var/run/syslog"
	}
	return "/dev/log"
}

type actorKey struct{}

// WithActor returns a context whose work is recorded for this person.
func WithActor(ctx context.Context, by wire.Actor) context.Context {
	by.Name = truncateName(by.Name)
	return context.WithValue(ctx, actorKey{}, by)
}

func truncateName(name string) string {
	return strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "")
}

// ActorOf returns the person of WithActor, or an unknown one.
func ActorOf(ctx context.Context) wire.Actor {
	by, _ := ctx.Value(actorKey{}).(wire.Actor)
	by.Source = cmp.Or(by.Source, wire.SourceUnknown)
	return by
}

// Result returns a value of wire.Activity.Result.
func Result(succeeded bool) string {
	if succeeded {
		return "ok"
	}
	return "failed"
}

// Add records that the person of ctx begins an activity now.
func (r *Record) Add(ctx context.Context, a wire.Activity) {
	if r == nil {
		return
	}
	a.At = wire.Time{Time: time.Now()}
	a.By = ActorOf(ctx)
	r.write(a)
	r.sendToSyslog(a)
}

// AddAgentAction records that the person of ctx has stopped or started the agent.
func (r *Record) AddAgentAction(ctx context.Context, verb string) {
	r.Add(ctx, wire.Activity{Kind: wire.ActivityAgent, Argv: []string{verb}, Result: Result(true)})
}

// AddUnlessRecent is like Add, but skips a recent repetition. A forward would otherwise have a line for each connection.
func (r *Record) AddUnlessRecent(ctx context.Context, a wire.Activity) {
	if r != nil && r.isNew(fmt.Sprint(ActorOf(ctx), a)) {
		r.Add(ctx, a)
	}
}

func (r *Record) isNew(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.recentAddTimes[key]) < repeatWindow {
		return false
	}
	if r.recentAddTimes == nil || len(r.recentAddTimes) >= maxRecent {
		r.recentAddTimes = map[string]time.Time{}
	}
	r.recentAddTimes[key] = time.Now()
	return true
}

// AddEnd records how an activity has ended, and reports whether the line is written. "exit" can be nil.
func (r *Record) AddEnd(id string, at time.Time, result string, exit *int) bool {
	return r != nil && r.write(wire.Activity{ID: id, EndedAt: wire.Time{Time: at}, Result: result, Exit: exit})
}

func (r *Record) write(a wire.Activity) bool {
	line, err := json.Marshal(a)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		err = r.appendLine(append(line, '\n'))
	}
	if err != nil && !r.writesFailing {
		r.Log.Warn("cannot write the activity record", "error", err)
	}
	r.writesFailing = err != nil
	return err == nil
}

// open does not wait if the file has been replaced by a FIFO.
func (r *Record) open(flags int) (*os.File, error) {
	return os.OpenFile(r.Path, flags|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
}

func (r *Record) appendLine(line []byte) error {
	f, err := r.open(os.O_RDWR | os.O_CREATE | os.O_APPEND)
	if err != nil {
		return err
	}
	defer f.Close()

	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	var last [1]byte
	if _, err := f.ReadAt(last[:], size-1); err == nil && last[0] != '\n' {
		line = append([]byte{'\n'}, line...)
	}

	if size+int64(len(line)) > wire.MaxActivityRecord {
		const kept = wire.MaxActivityRecord / 4 * 3
		return r.replaceFile(io.MultiReader(io.NewSectionReader(f, size-kept, kept), bytes.NewReader(line)))
	}

	_, err = f.Write(line)
	return err
}

// replaceFile gives the file a new content. Readers skip its first line if that is incomplete.
func (r *Record) replaceFile(content io.Reader) error {
	next, err := durable.CreateTemp(filepath.Split(r.Path))
	if err != nil {
		return err
	}
	defer os.Remove(next.Name())
	_, err = io.Copy(next, content)
	if err := errors.Join(err, next.Sync(), next.Close()); err != nil {
		return err
	}
	return durable.Rename(next.Name(), r.Path)
}

// sendToSyslog ignores errors, because many machines have no syslog. Package log/syslog would wait without a deadline.
func (r *Record) sendToSyslog(a wire.Activity) {
	if r.SyslogSocket == "" {
		return
	}
	conn, err := net.DialTimeout("unixgram", r.SyslogSocket, syslogTimeout)
	if err != nil {
		return
	}
	defer conn.Close()
	conn.SetWriteDeadline(time.Now().Add(syslogTimeout))
	fmt.Fprintf(conn, "<%d>%s fleet-agent[%d]: %s id=%s person=%q source=%s\n", authprivInfo, a.At.Format(time.Stamp), os.Getpid(),
		a.Kind, cmp.Or(a.ID, "-"), cmp.Or(a.By.Name, a.By.Key), a.By.Source)
}

// WriteSince copies the lines from a time on to w, and skips damaged ones. It always copies the oldest activity, which shows
// how far the record reaches.
func (r *Record) WriteSince(w io.Writer, since time.Time) error {
	if r == nil {
		return nil
	}

	f, err := r.open(os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	lines := bufio.NewReaderSize(io.LimitReader(f, wire.MaxActivityRecord), wire.MaxActivityLine)
	hasOldest := false
	for {
		line, err := lines.ReadSlice('\n')
		var a wire.Activity
		switch {
		case err == io.EOF:
			return nil
		case err == bufio.ErrBufferFull:
		case err != nil:
			return err
		case json.Unmarshal(line, &a) != nil:
		case !hasOldest || !a.At.Before(since) || !a.EndedAt.Before(since):
			hasOldest = hasOldest || a.Kind != ""
			if _, err := w.Write(line); err != nil {
				return err
			}
		}
	}
}
