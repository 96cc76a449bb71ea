package audit

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/syslog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Source provides the entries for a sink.
type Source interface {
	// After returns up to a few hundred entries that follow the entry with the number seq. It also
	// returns a channel that is closed when the log grows.
	After(ctx context.Context, seq uint64) ([]wire.AuditEntry, <-chan struct{}, error)
}

// Sink copies the audit log to a file or to syslog, as one line of JSON per entry.
// It reads the entries from the store in the background, so a slow or full sink never delays a change;
// it catches up later. After a restart, copying to a file resumes after the file's last entry. Syslog and
// standard output cannot be read back, so they receive only new entries.
type Sink struct {
	last  wire.AuditHead // the last entry in the file
	from  uint64
	path  string // empty unless the sink is a file
	write func(line []byte) error
	close func() error

	copied atomic.Uint64
	reopen chan struct{} // nil unless the sink is a file

	mu  sync.Mutex
	err error
}

// OpenSink opens a file, the system log if target is "syslog", or standard output if it is "-". head is the
// current end of the log.
func OpenSink(target string, head wire.AuditHead) (*Sink, error) {
	if target == "-" || target == "/dev/stdout" {
		write := func(line []byte) error {
			_, err := os.Stdout.Write(line)
			return err
		}
		return &Sink{from: head.Seq, write: write, close: func() error { return nil }}, nil
	}
	if target == "syslog" {
		w, err := syslog.New(syslog.LOG_NOTICE|syslog.LOG_AUTHPRIV, "planed")
		if err != nil {
			return nil, fmt.Errorf("cannot open the audit sink: %w", err)
		}
		return &Sink{from: head.Seq, write: func(b []byte) error { _, err := w.Write(b); return err }, close: w.Close}, nil
	}
	return openFile(target)
}

func openFile(target string) (*Sink, error) {
	if st, err := os.Stat(target); err == nil && !st.Mode().IsRegular() {
		return nil, fmt.Errorf("cannot open the audit sink: %s is not a regular file", target)
	}
	f, err := os.OpenFile(target, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot open the audit sink: %w", err)
	}
	last, end, err := lastEntry(f)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot read the audit sink %s: %w", target, err)
	}
	return &Sink{last: last, from: last.Seq, path: target, reopen: make(chan struct{}, 1), close: f.Close, write: func(b []byte) error {
		n, err := f.Write(b)
		if err != nil && n > 0 { // the disk is full, and only the beginning of the line was written
			if cut := f.Truncate(end); cut != nil {
				return errors.Join(err, cut)
			}
			n = 0
		}
		end += int64(n)
		return err
	}}, nil
}

// Reopen makes Run open the file again, as log rotation requires. The new file continues with the next entry.
// Reopen does not block, and does nothing for other sinks.
func (s *Sink) Reopen() {
	select {
	case s.reopen <- struct{}{}:
	default:
	}
}

func (s *Sink) switchFile() error {
	next, err := openFile(s.path)
	if err != nil {
		return err
	}
	s.close()
	s.write, s.close = next.write, next.close
	return nil
}

// Last returns the entry that ended the file when the sink was opened. Its Seq is 0 if the file was empty.
func (s *Sink) Last() wire.AuditHead { return s.last }

// Copied is the number of the last entry that the sink has copied.
func (s *Sink) Copied() uint64 { return s.copied.Load() }

// Close closes the sink. It is needed only if Run was never called.
func (s *Sink) Close() error { return s.close() }

// lastEntry finds the last complete entry of the file and removes any incomplete line that a crash or a
// full disk left after it. end is the new size of the file.
func lastEntry(f *os.File) (last wire.AuditHead, end int64, err error) {
	r := bufio.NewReaderSize(f, 64<<10)
	for {
		line, err := r.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			if bytes.ContainsRune(line, '\r') { // do not truncate: with CR line endings, this "line" may be the whole log
				return last, 0, errors.New("its lines end with CR instead of LF")
			}
			break
		}
		if err != nil {
			return last, 0, err
		}
		var e struct {
			Seq  uint64 `json:"seq"`
			Hash string `json:"hash"`
		}
		if err := json.Unmarshal(bytes.TrimSpace(line), &e); err != nil {
			return last, 0, fmt.Errorf("a line of the file is not an audit entry: %s", err)
		}
		last, end = wire.AuditHead{Seq: e.Seq, Hash: e.Hash}, end+int64(len(line))
	}
	return last, end, f.Truncate(end)
}

// retryAfter is the time between an error and the next attempt to write.
const retryAfter = 5 * time.Second

// Run copies entries until ctx ends, then closes the sink.
func (s *Sink) Run(ctx context.Context, src Source) {
	defer s.Close()
	next, hash := s.from, s.last.Hash
	s.copied.Store(next)
	moved := false // the file may have been renamed, and is not open again yet
	for {
		entries, more, err := src.After(ctx, next)
		if err == nil && moved {
			err = s.switchFile()
			moved = err != nil
		}
		if moved {
			entries = nil
		}
		for _, e := range entries {
			// Check that e continues the hash chain in the file, because a failover to a lagging standby database can
			// lose entries while the plane is running.
			if hash != "" && e.Prev != hash && s.path != "" {
				err = fmt.Errorf("entry %d of the audit log does not follow entry %d in the --audit-sink file: the store has lost entries; move that file away and restart planed", e.Seq, next)
				break
			}
			var b []byte
			if b, err = json.Marshal(e); err != nil {
				break
			}
			if err = s.write(append(b, '\n')); err != nil {
				break
			}
			next, hash = e.Seq, e.Hash
			s.copied.Store(next)
		}
		s.set(err)
		var retry <-chan time.Time
		switch {
		case err != nil:
			more, retry = nil, time.After(retryAfter)
		case len(entries) > 0 && len(s.reopen) == 0:
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-more:
		case <-retry:
		case <-s.reopen:
			moved = true
		}
	}
}

func (s *Sink) set(err error) {
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
}

// Err is the error that prevents the sink from copying, or nil.
func (s *Sink) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}
