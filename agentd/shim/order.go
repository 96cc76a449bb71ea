package shim

import (
	"os"
	"path/filepath"
)

// This file applies only to sessions that run orders. Such a session gets its input from the order, not from a
// client, and may have a time limit. The session host handles both (see job.waitWithTimeLimit), so they work even while
// agentd is down. The command is also killed if the session host dies (see killGroupIfHostDies). Otherwise it could exceed
// its time limit, and run at the same time as orders that must wait for it to end.

// queueWithEOF queues data for the command's standard input, followed by EOF.
func (in *input) queueWithEOF(data []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	from := &inputWriter{receivedBytes: int64(len(data)), receivedEOF: true}
	in.queue = append(in.queue, inputItem{from: from, data: data}, inputItem{from: from, eof: true})
	select {
	case in.wake <- struct{}{}:
	default:
	}
}

// SyncSessionFiles writes the session's files to disk, so that the output of an order that has an exit record survives a
// power cut. It ignores errors, because the order's result must not depend on its output.
func SyncSessionFiles(dir string) {
	flush := func(path string) {
		if f, err := os.Open(path); err == nil {
			f.Sync()
			f.Close()
		}
	}

	for _, parent := range []string{filepath.Join(dir, SpoolDir), dir} {
		entries, _ := os.ReadDir(parent)
		for _, e := range entries {
			if e.Type().IsRegular() && e.Name() != LockFile && e.Name() != StderrFile {
				flush(filepath.Join(parent, e.Name()))
			}
		}
		flush(parent)
	}

	flush(filepath.Dir(dir))
}
