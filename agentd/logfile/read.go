package logfile

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"fleet.example/fleet/core/protocol/wire/logtext"
)

// pollInterval is how often Print polls for new lines.
const pollInterval = 200 * time.Millisecond

// Print writes the last n lines of the log at path to w. It reads only the files, so it works in any
// process, and also while agentd is down. If follow is set, Print then writes new lines until the
// context ends. A missing log is treated as empty.
func Print(ctx context.Context, path string, n int, follow bool, w io.Writer) error {
	var at follower
	defer func() { at.f.Close() }()

	var first bytes.Buffer
	for _, p := range []string{path + ".1", path} {
		if err := at.copyNewOutput(p, &first); err != nil {
			return err
		}
	}

	_, err := w.Write(logtext.Tail(first.Bytes(), n))
	for follow && err == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
			err = at.copyNewOutput(path, w)
		}
	}

	return err
}

// follower holds the file that Print is reading. The file stays open, because agentd may rotate the log before
// Print reaches the end.
type follower struct{ f *os.File }

// copyNewOutput copies the rest of the open file to w. If the log has been rotated, it continues with the new
// file at path.
func (f *follower) copyNewOutput(path string, w io.Writer) error {
	next, err := os.Open(path)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}

	if f.f != nil {
		_, err := io.Copy(w, io.LimitReader(f.f, 2*MaxSize))
		was, _ := f.f.Stat()
		now, _ := next.Stat()
		if err != nil || os.SameFile(was, now) {
			next.Close()
			return err
		}
		f.f.Close()
	}

	f.f = next
	_, err = io.Copy(w, io.LimitReader(next, 2*MaxSize))
	return err
}
