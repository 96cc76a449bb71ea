// Package logfile keeps agentd's log in a file of limited size. At the limit, the file is renamed,
// and a new one is started. Only one older file is kept. Readers can get the last lines and follow
// new ones. If the disk is full, log lines are lost, but agentd continues.
package logfile

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"sync"

	"fleet.example/fleet/core/protocol/wire/logtext"
)

// MaxSize is the size in bytes at which the log file is rotated. Together with the rotated file, the log takes up
// to twice this size.
const MaxSize = 1 << 20

// File is an io.Writer for whole lines. It is safe for concurrent use.
type File struct {
	path string

	mu          sync.Mutex
	subscribers map[chan []byte]struct{}
}

// Open opens the log file or creates it. It never fails; see Write.
func Open(path string) *File {
	l := &File{path: path, subscribers: map[chan []byte]struct{}{}}
	os.MkdirAll(filepath.Dir(path), 0o700)
	l.rotateAndAppend(nil)
	os.Chmod(path, 0o600)
	return l
}

// rotateAndAppend keeps the file open for one write only, because an open file would prevent a read-only remount.
func (l *File) rotateAndAppend(p []byte) {
	if st, err := os.Stat(l.path); err == nil && st.Size()+int64(len(p)) > MaxSize {
		os.Rename(l.path, l.path+".1")
	}
	f, err := os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	f.Write(p)
}

// Write appends p to the log. It never returns an error, because agentd could report the error only
// in this same log.
func (l *File) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rotateAndAppend(p)
	for ch := range l.subscribers {
		select {
		case ch <- bytes.Clone(p):
		default: // a slow reader misses lines
		}
	}
	return len(p), nil
}

// Tail returns the last n lines.
func (l *File) Tail(n int) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return logtext.Tail(l.readAll(), n)
}

func (l *File) readAll() (all []byte) {
	for _, p := range []string{l.path + ".1", l.path} {
		if f, err := os.Open(p); err == nil {
			b, _ := io.ReadAll(io.LimitReader(f, 2*MaxSize))
			f.Close()
			all = append(all, b...)
		}
	}
	return all
}

// Follow writes the last n lines and then every new line, until the context ends or a write fails. It calls
// flush after each write. To resume, a reader passes the last text that it received as `after`. Follow then
// ignores n and starts after the last occurrence of that text, or at the oldest line if the text is gone.
func (l *File) Follow(ctx context.Context, n int, after string, w io.Writer, flush func()) error {
	ch := make(chan []byte, 256)
	l.mu.Lock()
	first := l.readAll()
	if at := bytes.LastIndex(first, []byte(after)); after == "" {
		first = logtext.Tail(first, n)
	} else if at >= 0 {
		first = first[at+len(after):]
	}
	l.subscribers[ch] = struct{}{}
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		delete(l.subscribers, ch)
		l.mu.Unlock()
	}()

	for {
		if _, err := w.Write(first); err != nil {
			return err
		}
		flush()
		select {
		case <-ctx.Done():
			return nil
		case first = <-ch:
		}
	}
}
