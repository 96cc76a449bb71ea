package audit

import (
	"context"
	"encoding/json"
	"fmt"
	"log/syslog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/stdio"
)

// Source provides the entries for a sink.
type Source interface {
	// EntriesAfter returns the log's head, and up to a few hundred entries that follow the entry with the number seq. It also
	// returns a channel that is closed when the log changes.
	EntriesAfter(ctx context.Context, seq uint64) (wire.Audit, <-chan struct{}, error)
	// RenameDivergedSinkFile renames the sink's file, whose last entry the log no longer contains.
	RenameDivergedSinkFile(ctx context.Context, last wire.AuditEntry) error
}

// Sink copies the audit log to a file or to syslog, as one line of JSON per entry.
// It reads the entries from the store in the background, so a slow or full sink never delays a change;
// it catches up later. After a restart, copying to a file resumes after the file's last entry. Syslog and
// standard output cannot be read back, so they receive only new entries. A file is rotated and compressed
// (see rotated.go).
type Sink struct {
	lastCopied wire.AuditEntry // the last entry that was copied; only its Seq is certain to be set
	path       string          // empty unless the sink is a file
	write      func(line []byte) error
	close      func() error

	needsReopen bool // the file may have been renamed, and is not open again yet

	copiedSeq        atomic.Uint64
	reopenRequests   chan struct{} // nil unless the sink is a file
	compressRequests chan struct{} // the same

	mu  sync.Mutex
	err error
}

// OpenSink opens a file, the system log if target is "syslog", or standard output if it is "-". head is the
// current end of the log.
func OpenSink(target string, head wire.AuditHead) (*Sink, error) {
	if target == "-" || target == "/dev/stdout" {
		stdout := stdio.NewBlockingFile(os.Stdout)
		write := func(line []byte) error {
			_, err := stdout.Write(line)
			return err
		}
		return &Sink{lastCopied: wire.AuditEntry{Seq: head.Seq}, write: write, close: func() error { return nil }}, nil
	}

	if target == "syslog" {
		w, err := syslog.New(syslog.LOG_NOTICE|syslog.LOG_AUTHPRIV, "planed")
		if err != nil {
			return nil, fmt.Errorf("cannot open the audit sink: %w", err)
		}
		return &Sink{lastCopied: wire.AuditEntry{Seq: head.Seq}, write: func(b []byte) error { _, err := w.Write(b); return err }, close: w.Close}, nil
	}

	s := &Sink{path: target, reopenRequests: make(chan struct{}, 1), compressRequests: make(chan struct{}, 1)}
	file, last, err := openSinkFile(target, s.requestCompression)
	if err != nil {
		return nil, err
	}
	s.lastCopied = last
	s.write, s.close = file.writeLine, file.close
	return s, nil
}

func (s *Sink) requestCompression() {
	select {
	case s.compressRequests <- struct{}{}:
	default:
	}
}

// compressRetryInterval is how often a sink retries the rotated files that it could not compress.
const compressRetryInterval = 10 * time.Minute

// compressLoop has its own goroutine, because a file from before planed rotated it can have gigabytes.
func (s *Sink) compressLoop(ctx context.Context) {
	for ctx.Err() == nil {
		compressRotated(ctx, resolveLinks(s.path))
		select {
		case <-ctx.Done():
		case <-s.compressRequests:
		case <-time.After(compressRetryInterval):
		}
	}
}

// RequestReopen makes Run open the file again, as log rotation requires. The new file continues with the next entry.
// RequestReopen does not block, and does nothing for other sinks.
func (s *Sink) RequestReopen() {
	select {
	case s.reopenRequests <- struct{}{}:
	default:
	}
}

func (s *Sink) reopenFile() error {
	next, _, err := openSinkFile(s.path, s.requestCompression)
	if err != nil {
		return err
	}
	s.close()
	s.write, s.close = next.writeLine, next.close
	return nil
}

// LastEntryAtOpen returns the entry that ended the file when the sink was opened. Its Hash is empty if there is none. Call
// it before Run.
func (s *Sink) LastEntryAtOpen() wire.AuditEntry { return s.lastCopied }

// CopiedSeq is the number of the last entry that the sink has copied.
func (s *Sink) CopiedSeq() uint64 { return s.copiedSeq.Load() }

// Close closes the sink. It is needed only if Run was never called.
func (s *Sink) Close() error { return s.close() }

// retryDelay is the time between an error and the next attempt to write.
const retryDelay = 5 * time.Second

// Run copies entries until ctx ends, then closes the sink.
func (s *Sink) Run(ctx context.Context, src Source) {
	defer s.Close()
	var compressor sync.WaitGroup
	defer compressor.Wait()
	if s.path != "" {
		compressor.Go(func() { s.compressLoop(ctx) })
	}

	s.copiedSeq.Store(s.lastCopied.Seq)
	for {
		log, more, err := src.EntriesAfter(ctx, s.lastCopied.Seq)
		diverged := err == nil && !s.matchesLogChain(log)
		switch {
		case diverged:
			err = s.ResetAfterDivergence(ctx, src, log.Head)
		case err == nil:
			err = s.writeEntries(log.Entries)
		}

		s.setErr(err)
		var retry <-chan time.Time
		mayHaveMore := diverged || len(log.Entries) > 0
		switch {
		case err != nil:
			more, retry = nil, time.After(retryDelay)
		case mayHaveMore && len(s.reopenRequests) == 0:
			continue
		}

		select {
		case <-ctx.Done():
			return
		case <-more:
		case <-retry:
		case <-s.reopenRequests:
			s.needsReopen = true
		}
	}
}

// matchesLogChain reports whether a page of the log continues what was copied. It does not if the store has gone back in time.
func (s *Sink) matchesLogChain(log wire.Audit) bool {
	switch {
	case log.Head.Seq < s.lastCopied.Seq:
		return false
	case s.lastCopied.Hash == "" || s.path == "":
		return true
	case log.Head.Seq == s.lastCopied.Seq:
		return log.Head.Hash == s.lastCopied.Hash
	}
	return len(log.Entries) == 0 || log.Entries[0].Seq > s.lastCopied.Seq+1 || log.Entries[0].PrevHash == s.lastCopied.Hash
}

// ResetAfterDivergence sets the file aside, so that Run copies the whole log to a new one. Other sinks continue with the
// entry at head. It must not be called during Run.
func (s *Sink) ResetAfterDivergence(ctx context.Context, src Source, head wire.AuditHead) error {
	if s.path == "" {
		s.lastCopied = wire.AuditEntry{Seq: max(head.Seq, 1) - 1}
		return nil
	}
	if err := src.RenameDivergedSinkFile(ctx, s.lastCopied); err != nil {
		return fmt.Errorf("the store has lost entries, and the --audit-sink file cannot be set aside: %w", err)
	}
	s.lastCopied = wire.AuditEntry{}
	s.needsReopen = true
	s.copiedSeq.Store(0)
	return nil
}

func (s *Sink) writeEntries(entries []wire.AuditEntry) error {
	if s.needsReopen {
		if err := s.reopenFile(); err != nil {
			return err
		}
		s.needsReopen = false
	}

	for _, e := range entries {
		if s.lastCopied.Hash != "" && e.PrevHash != s.lastCopied.Hash && s.path != "" {
			return fmt.Errorf("entry %d of the audit log does not follow entry %d in the --audit-sink file; move that file away and restart planed",
				e.Seq, s.lastCopied.Seq)
		}

		line, err := json.Marshal(e)
		if err != nil {
			return err
		}

		if err := s.write(append(line, '\n')); err != nil {
			return err
		}

		s.lastCopied = e
		s.copiedSeq.Store(e.Seq)
	}

	return nil
}

func (s *Sink) setErr(err error) {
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
