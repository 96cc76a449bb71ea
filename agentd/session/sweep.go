package session

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/rmtree"
)

// diskShareDivisor limits the disk use of ended sessions to 1/diskShareDivisor of (free space + their own size).
const diskShareDivisor = 4

// Sweep deletes ended sessions, by rank and then by age, until the limits on number, age and size are met. The
// size limit is lower if the file system is nearly full. A session is never deleted while its session host
// may be alive. For a session whose output has yet to reach a depot, age does not count, and the number is higher.
func (m *Manager) Sweep(now time.Time) { m.sweep(now, freeBytes(m.SessionsDir)) }

// freeBytes returns how many bytes the account can still write, or -1 if that is unknown.
func freeBytes(dir string) int64 {
	disk, _ := diskspace.Of(dir)
	if disk.TotalBytes == 0 {
		return -1
	}
	return disk.FreeBytes
}

// retentionByteLimit returns how many bytes ended sessions are allowed to use: `most`, or less if the file
// system is nearly full. `taken` is how many bytes they use now. `free` is the free space, or
// negative if it is unknown.
func retentionByteLimit(taken, free, most int64) int64 {
	if free < 0 {
		return most
	}
	return min(most, (free+taken)/diskShareDivisor)
}

// A client may still reconnect to a session that has just ended. Such "fresh" sessions are therefore kept until
// clients have given up reconnecting, even if many other sessions end in the meantime. Separate, higher
// retention limits apply to these sessions.
const (
	freshAge        = 5 * time.Minute
	maxFreshPerRank = 10 * maxEndedPerRank
	maxFreshBytes   = 4 * maxEndedBytes
)

func (m *Manager) sweep(now time.Time, free int64) {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot delete old sessions", "error", err)
		return
	}

	m.sweepCgroups()
	m.removeFailedStartDirs(m.SessionsDir)
	if m.mayHaveFallbackSessions() {
		m.removeFailedStartDirs(m.fallbackSessionsDir())
	}

	var all []endedSession
	for _, id := range ids {
		if !m.isStarting(id) && stateOf(m.dirOf(id)) == shim.StateGone {
			all = append(all, m.examineEnded(id, now))
		}
	}

	for _, e := range selectForDeletion(all, free) {
		// DirsWithLeftoverFiles reports the files of an order, without the names that its command has chosen (R39).
		if err := m.remove(e.id); err != nil && !shim.HasMarker(m.dirOf(e.id), shim.FilesDir) {
			m.Log.Warn("cannot remove session", "session", e.id, "error", err)
		}
	}
}

// retentionRank orders ended sessions by their claim to disk space. Each rank has its own limit on the number of sessions, so
// routine work cannot evict a job that nobody has looked at.
type retentionRank int

const (
	awaitsUpload retentionRank = iota
	unread
	partlyRead
	unreadOrder
	read
	transfer // of fleet rsh, or a relay
)

type endedSession struct {
	id         string
	sinceEnd   time.Duration // since its end
	diskBytes  int64
	rank       retentionRank
	inFallback bool
}

func (m *Manager) isUnread(id string) bool {
	dir := m.dirOf(id)
	return !shim.HasMarker(dir, shim.ReadMarkFile) && !shim.HasMarker(dir, shim.TailFile)
}

// examineEnded describes a session whose session host is gone. It records its end, and deletes abandoned output.
func (m *Manager) examineEnded(id string, now time.Time) endedSession {
	m.forgetIfAbandoned(id)

	dir := m.dirOf(id)
	e := endedSession{id: id, diskBytes: diskUsage(dir), inFallback: m.isInFallback(dir)}
	r, damaged := m.load(id)
	if exit, err := shim.ReadExit(dir); err == nil {
		e.sinceEnd = now.Sub(exit.At.Time)
	} else {
		// After a reboot or a crash, the end is when agentd has first noticed it.
		e.sinceEnd = freshAge // until the end is recorded
		dated := filepath.Join(dir, endRecordedFile)
		if damaged != nil {
			dated = dir
		}
		if st, err := os.Stat(dated); err == nil {
			e.sinceEnd = now.Sub(st.ModTime())
		}
		m.cleanUpOrphanedOrder(id)
	}

	m.logEndActivity(id)
	switch {
	case !e.inFallback && shim.HasMarker(dir, shim.UploadFile):
		e.rank = awaitsUpload
	case damaged != nil, r.HangUpOnDisconnect, r.isRelayProcess():
		e.rank = transfer
	case shim.HasMarker(dir, shim.ReadMarkFile):
		e.rank = read
	case r.OrderID != "":
		e.rank = unreadOrder
	case shim.HasMarker(dir, shim.TailFile):
		e.rank = partlyRead
	default:
		e.rank = unread
	}

	return e
}

// selectForDeletion returns the sessions to delete. `free` is the result of freeBytes.
func selectForDeletion(all []endedSession, free int64) (doomed []endedSession) {
	if len(all) == 0 {
		return nil
	}

	slices.SortFunc(all, func(a, b endedSession) int { return cmp.Compare(a.sinceEnd, b.sinceEnd) })
	newest := all[0].id
	slices.SortStableFunc(all, func(a, b endedSession) int { return cmp.Compare(a.rank, b.rank) })

	var taken, onDisk, inReserve int64
	for _, e := range all {
		taken += e.diskBytes
	}

	bound, freshBound := retentionByteLimit(taken, free, maxEndedBytes), retentionByteLimit(taken, free, maxFreshBytes)
	diskIsLow := free >= 0 && free < minFree
	kept := map[retentionRank]int{}
	for _, e := range all {
		number, size := kept[e.rank], onDisk+e.diskBytes
		var keep bool
		switch {
		case e.rank == awaitsUpload && number < maxFreshPerRank && size <= bound:
			keep = true
		case e.sinceEnd >= maxEndedAge:
		case e.id == newest && (e.sinceEnd < freshAge || !diskIsLow):
			keep = true
		case e.inFallback:
			keep = number < maxEndedPerRank && inReserve+e.diskBytes <= maxFallbackBytes
		case e.sinceEnd < freshAge:
			keep = number < maxFreshPerRank && size <= freshBound
		default:
			keep = number < maxEndedPerRank && size <= bound
		}

		if !keep {
			doomed = append(doomed, e)
			continue
		}

		kept[e.rank]++
		if e.inFallback {
			inReserve += e.diskBytes
		} else {
			onDisk = size
		}
	}

	return doomed
}

// removeFailedStartDirs deletes leftover directories of sessions that failed to start. They remain if agentd crashes
// during cleanup.
func (m *Manager) removeFailedStartDirs(parent string) {
	left, err := filepath.Glob(filepath.Join(parent, "s_*"+failedSuffix))
	if err != nil {
		return
	}
	for _, dir := range left {
		id := strings.TrimSuffix(filepath.Base(dir), failedSuffix)
		if !m.isStarting(id) && shim.HostStateOf(dir) == shim.StateGone {
			rmtree.Remove(dir)
		}
	}
}

// diskUsage returns the size of a session in bytes. An archive that waits for its upload does not count, because it alone can
// exceed all limits. Neither does what is left of the command's directories, where the machine's data may be mounted.
func diskUsage(dir string) (n int64) {
	filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}

		isCommandDir := d.Name() == shim.FilesDir || d.Name() == shim.ScriptDir
		if d.IsDir() && isCommandDir {
			return fs.SkipDir
		}
		isFetchedArchive := d.Name() == shim.FetchedFile || d.Name() == shim.SealedFile
		if d.Type().IsRegular() && !isFetchedArchive {
			if st, err := d.Info(); err == nil {
				n += st.Size()
			}
		}
		return nil
	})

	return n
}

// minSweepInterval is the minimum time between two sweeps, because a sweep reads every session. When free space is
// below lowSpace, urgentSweepInterval applies instead, because a command may be blocked until old output is deleted.
const (
	minSweepInterval    = 10 * time.Second
	urgentSweepInterval = time.Second
	lowSpace            = 1 << 30 // free space in bytes
	// If fewer than minFree bytes are free, Create deletes old sessions before it starts a new one.
	minFree = 64 << 20
)

// SweepSoon starts a sweep in the background as soon as the minimum time since the last one has
// passed. If a sweep is already planned or running, SweepSoon does nothing. Close cancels a planned
// sweep and waits for a running one.
func (m *Manager) SweepSoon() {
	if !m.sweepPending.CompareAndSwap(false, true) {
		return
	}

	m.background.Go(func() {
		defer m.sweepPending.Store(false)
		minInterval := minSweepInterval
		if n := freeBytes(m.SessionsDir); n >= 0 && n < lowSpace {
			minInterval = urgentSweepInterval
		}

		select {
		case <-time.After(time.Until(time.Unix(0, m.lastSweepAt.Load()).Add(minInterval))):
		case <-m.closedChan():
			return
		}

		m.lastSweepAt.Store(time.Now().UnixNano())
		m.Sweep(time.Now())
	})
}
