package file

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Rerunning an interrupted copy must continue it. But after "cp -r site box:www" has created www, the rules of cp(1)
// would make a second run write to www/site.
//
// So a copy saves a mark on this workstation before its first write, and removes it once the whole command succeeds. A
// run that finds the mark writes to the same place as before. The mark cannot live at the destination, which does not
// know whether the command succeeded.

const (
	marksDir     = "unfinished-copies" // in the state directory
	markLifetime = 30 * 24 * time.Hour
	// reachedEndSuffix is appended to a mark's content if the copy ran to the end but some files failed.
	reachedEndSuffix = " ended"
)

// resumeMarkPath is the path of the mark for one source and destination, or "" if the copy has none. The file records whether
// the copy goes into DST or becomes DST (see copyEndpoint.placement).
type resumeMarkPath string

func (m resumeMarkPath) write(placement string) error {
	if m == "" {
		return nil
	}
	if m.read() == placement {
		return os.Chtimes(string(m), time.Time{}, time.Now())
	}
	if err := os.MkdirAll(filepath.Dir(string(m)), 0o700); err != nil {
		return err
	}
	return os.WriteFile(string(m), []byte(placement), 0o600)
}

// read returns the mark's content, or "" if there is no unfinished copy.
func (m resumeMarkPath) read() string {
	placement, _ := durable.ReadPrivate(string(m), 64)
	return string(placement)
}

// resumeMarks has the marks of one command. It is safe for concurrent use.
type resumeMarks struct {
	dir string // "" if the command leaves no marks

	mu  sync.Mutex
	all []resumeMarkPath
}

// initAndPruneExpired sets the directory for marks, and deletes expired ones.
func (m *resumeMarks) initAndPruneExpired(f *factory.Factory) {
	state, err := f.Dirs.State()
	if err != nil { // a container without a home directory can still copy, just without marks
		return
	}
	m.dir = filepath.Join(state, marksDir)
	entries, _ := os.ReadDir(m.dir) // the first mark creates it
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > markLifetime {
			os.Remove(filepath.Join(m.dir, e.Name()))
		}
	}
}

// assignAndResume gives a transfer its mark, and makes it continue an unfinished copy.
func (m *resumeMarks) assignAndResume(ctx context.Context, t *transfer) {
	if m.dir == "" {
		return
	}

	key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %t", t.src.canonicalName(), t.src.base(), t.dst.canonicalName(), strings.HasSuffix(t.dst.path, "/")))
	t.resumeMark = resumeMarkPath(filepath.Join(m.dir, fmt.Sprintf("%x", key[:16])))

	m.mu.Lock()
	m.all = append(m.all, t.resumeMark)
	m.mu.Unlock()

	placement, reachedEnd := strings.CutSuffix(t.resumeMark.read(), reachedEndSuffix)
	t.isResuming = placement != ""
	if placement == wire.TreeNamed && t.dst.placement == "" {
		hasOldTimes := reachedEnd || !t.inPlace // a file that is written in place gets its time last
		if info, err := os.Stat(string(t.resumeMark)); err == nil && hasOldTimes && t.dst.wasRecreatedSince(ctx, info.ModTime(), reachedEnd) {
			t.isResuming = false
			t.printNote(fmt.Sprintf("%s was replaced after the unfinished copy; starting a new copy into it", t.dst.raw))
			return
		}
		t.dst.placement = placement
		t.printNote(fmt.Sprintf("resuming the unfinished copy of %s as %s", t.src.raw, t.dst.raw))
	}
}

// removeOnSuccess removes the marks if the command's result is nil, and returns that result.
func (m *resumeMarks) removeOnSuccess(result error) error {
	if result == nil {
		for _, mark := range m.all {
			mark.remove()
		}
	}
	return result
}

// remove deletes the mark. It ignores errors, because a leftover mark only makes the next run write to the same place.
func (m resumeMarkPath) remove() { os.Remove(string(m)) }

// canonicalName returns a canonical name for a source or destination, so that different spellings of a path share a mark.
func (e copyEndpoint) canonicalName() string {
	if !e.isLocal() {
		return e.agent.MachineCall.ID + ":" + filepath.Clean(strings.TrimPrefix(e.resolvedPath, "~/"))
	}
	if absolute, err := filepath.Abs(e.path); err == nil {
		return absolute
	}
	return e.path
}
