package session

import (
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/system/rmtree"
)

// keepShare limits the disk use of ended sessions to 1/keepShare of (free space + their own size).
const keepShare = 4

// Sweep deletes ended sessions, the oldest first, until the limits on number, age and size are met. The
// size limit is lower if the file system is nearly full. A session is never deleted while its session host
// may be alive. For a session whose output has yet to reach a depot, age does not count, and the number is higher.
func (m *Manager) Sweep(now time.Time) { m.sweep(now, freeBytes(m.Dir)) }

// freeBytes returns how many bytes the account can still write, or -1 if that is unknown.
func freeBytes(dir string) int64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || st.Blocks == 0 { // a file system without a limit reports no blocks
		return -1
	}
	return int64(uint64(st.Bavail) * uint64(st.Bsize))
}

// sizeLimit returns how many bytes ended sessions are allowed to use: `most`, or less if the file
// system is nearly full. `taken` is how many bytes they use now. `free` is the free space, or
// negative if it is unknown.
func sizeLimit(taken, free, most int64) int64 {
	if free < 0 {
		return most
	}
	return min(most, (free+taken)/keepShare)
}

// A client may still reconnect to a session that has just ended. Such "fresh" sessions are therefore kept until
// clients have given up reconnecting, even if many other sessions end in the meantime. Separate, higher
// retention limits apply to these sessions.
const (
	freshAge   = 5 * time.Minute
	keepFresh  = 10 * keepEnded
	freshBytes = 4 * keepBytes
)

func (m *Manager) sweep(now time.Time, free int64) {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot delete old sessions", "error", err)
		return
	}
	m.sweepCgroups()
	m.sweepFailed(m.Dir)
	if m.usesReserve() {
		m.sweepFailed(m.reserveDir())
	}
	type ended struct {
		id   string
		at   time.Time
		size int64
	}
	var all []ended
	for _, id := range ids {
		dir := m.dirOf(id)
		if m.isStarting(id) || stateOf(dir) != shim.Gone {
			continue
		}
		e := ended{id: id, size: usage(dir)}
		if x, err := shim.ReadExit(dir); err == nil {
			e.at = x.At.Time
		} else if st, err := os.Stat(dir); err == nil {
			e.at = st.ModTime()
			m.clearAbandoned(id)
		}
		m.recordEnd(id)
		all = append(all, e)
	}
	sort.Slice(all, func(i, j int) bool { return all[i].at.After(all[j].at) })
	var size, taken, reserved int64
	for _, e := range all {
		taken += e.size
	}
	bound, freshBound := sizeLimit(taken, free, keepBytes), sizeLimit(taken, free, freshBytes)
	for i, e := range all {
		size += e.size
		age := now.Sub(e.at)
		fits := i < keepEnded && size <= bound || age < freshAge && i < keepFresh && size <= freshBound
		if m.inReserve(m.dirOf(e.id)) {
			size, reserved = size-e.size, reserved+e.size
			fits = i < keepEnded && reserved <= reserveBytes
		}
		last := i == 0 && (age < freshAge || free < 0 || free >= minFree)
		awaitsUpload := i < keepFresh && size <= bound && !m.inReserve(m.dirOf(e.id)) && shim.Marked(m.dirOf(e.id), shim.UploadFile)
		if age < keepAge && (fits || last) || awaitsUpload {
			continue
		}
		// Leftovers reports the files of an order, without the names that its command has chosen (R39).
		if err := m.remove(e.id); err != nil && !shim.Marked(m.dirOf(e.id), shim.FilesDir) {
			m.Log.Warn("cannot remove session", "session", e.id, "error", err)
		}
	}
}

// sweepFailed deletes leftover directories of sessions that failed to start. They remain if agentd crashes
// during cleanup.
func (m *Manager) sweepFailed(parent string) {
	left, err := filepath.Glob(filepath.Join(parent, "s_*"+failedSuffix))
	if err != nil {
		return
	}
	for _, dir := range left {
		id := strings.TrimSuffix(filepath.Base(dir), failedSuffix)
		if !m.isStarting(id) && shim.StateOf(dir) == shim.Gone {
			rmtree.Remove(dir)
		}
	}
}

// usage returns the size of a session in bytes. An archive that waits for its upload does not count, because it alone can
// exceed all limits. Neither does what is left of the command's directories, where the machine's data may be mounted.
func usage(dir string) (n int64) {
	filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == shim.FilesDir || d.Name() == shim.ScriptDir) {
			return fs.SkipDir
		}
		if err == nil && d.Type().IsRegular() && d.Name() != shim.FetchedFile && d.Name() != shim.SealedFile {
			if st, err := d.Info(); err == nil {
				n += st.Size()
			}
		}
		return nil
	})
	return n
}

// sweepGap is the minimum time between two sweeps, because a sweep reads every session. When free space is
// below lowSpace, urgentGap applies instead, because a command may be blocked until old output is deleted.
const (
	sweepGap  = 10 * time.Second
	urgentGap = time.Second
	lowSpace  = 1 << 30 // free space in bytes
	// If fewer than minFree bytes are free, Create deletes old sessions before it starts a new one.
	minFree = 64 << 20
)

// SweepSoon starts a sweep in the background as soon as the minimum time since the last one has
// passed. If a sweep is already planned or running, SweepSoon does nothing. Close cancels a planned
// sweep and waits for a running one.
func (m *Manager) SweepSoon() {
	if !m.sweeping.CompareAndSwap(false, true) {
		return
	}
	m.background.Go(func() {
		defer m.sweeping.Store(false)
		gap := sweepGap
		if n := freeBytes(m.Dir); n >= 0 && n < lowSpace {
			gap = urgentGap
		}
		select {
		case <-time.After(time.Until(time.Unix(0, m.lastSweep.Load()).Add(gap))):
		case <-m.closedChan():
			return
		}
		m.lastSweep.Store(time.Now().UnixNano())
		m.Sweep(time.Now())
	})
}
