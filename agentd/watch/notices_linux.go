//go:build !portable

package watch

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// movedToTimeout is how long to wait for IN_MOVED_TO after IN_MOVED_FROM. The kernel queues both during one rename
// call, so a missing IN_MOVED_TO means that the entry was moved out of the tree.
const movedToTimeout = 2 * time.Millisecond

func (s *inotifyScan) run(ctx context.Context, t *reporter) error {
	s.report = t.checkPathAndReport
	fd, err := unix.Openat(s.rootFd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return watchError(err, s.target.Path)
	}

	err = s.reportEntries(s.root, fd)
	unix.Close(fd)
	if err == nil {
		err = s.watchUnwatchedDirs(s.root)
	}
	if err == nil {
		s.listedEventType = wire.WatchCreated
		err = t.reportReady()
	}

	pollTicker := time.NewTicker(existenceCheckInterval)
	defer pollTicker.Stop()

	for err == nil {
		n, ok, failed := s.queue.next()
		if ok {
			err = s.handleNotice(ctx, n)
			continue
		}

		if err = failed; err != nil {
			break
		}

		s.closeCachedDir()
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-s.queue.arrived:
		case <-pollTicker.C:
			err = s.target.checkStillAtPath()
		}
	}

	return err
}

// handleNotice applies an inotify event to the in-memory tree and reports the change to the client.
func (s *inotifyScan) handleNotice(ctx context.Context, x inotifyNotice) error {
	if x.mask&unix.IN_Q_OVERFLOW != 0 {
		return overflowError{wire.OverflowKernel}
	}

	n := s.byWd[x.wd]
	if n == nil {
		return nil // the notice is for a directory that is no longer in the tree
	}

	switch {
	case x.mask&unix.IN_UNMOUNT != 0 && n != s.root:
		return overflowError{wire.OverflowChanged}
	case x.mask&unix.IN_IGNORED != 0 && n != s.root:
		delete(s.byWd, n.wd)
		n.wd = -1
		s.unwatchedCount++
		return nil
	case x.mask&(unix.IN_IGNORED|unix.IN_UNMOUNT|unix.IN_DELETE_SELF|unix.IN_MOVE_SELF) != 0:
		if n == s.root {
			return goneError(s.target)
		}
		return nil
	case x.name == "":
		if n == s.root && x.mask&unix.IN_ATTRIB != 0 && s.target.OnlyEntryName == "" {
			return s.report(wire.WatchEvent{Event: wire.WatchAttributes, IsDirectory: true})
		}
		return nil // the watch of the parent directory reports the same change
	}

	dir := x.mask&unix.IN_ISDIR != 0
	movedIn := n.lastMovedIn
	if x.mask&(unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_DELETE|unix.IN_MOVED_FROM) != 0 {
		n.lastMovedIn = movedInEntry{}
	}

	switch {
	case x.mask&unix.IN_CREATE != 0:
		return s.handleAdded(n, x.name, dir, n.takeListedName(x.name, s.queue.lastDequeuedSeq()))
	case x.mask&unix.IN_MOVED_TO != 0:
		n.takeListedName(x.name, 0)
		n.lastMovedIn = movedInEntry{name: x.name, isDir: dir}
		return s.handleAdded(n, x.name, dir, false)
	case x.mask&unix.IN_DELETE != 0:
		return s.handleRemoved(n, x.name, dir)
	case x.mask&unix.IN_MOVED_FROM != 0:
		return s.handleMovedFrom(ctx, n, x, movedIn)
	case x.mask&unix.IN_MODIFY != 0:
		return s.reportEntry(wire.WatchModified, n, x.name, dir)
	case x.mask&unix.IN_CLOSE_WRITE != 0:
		return s.reportEntry(wire.WatchWritten, n, x.name, dir)
	case x.mask&unix.IN_ATTRIB != 0:
		if err := s.reportEntry(wire.WatchAttributes, n, x.name, dir); err != nil {
			return err
		}
		if c := n.children[x.name]; dir && c != nil && c.wd < 0 { // an unwatched directory may have become readable
			return s.watchUnwatchedDirs(c)
		}
	}

	return nil
}

func (s *inotifyScan) reportEntry(event string, n *dirNode, name string, dir bool) error {
	if n == s.root && !s.target.includesTopLevel(name) {
		return nil
	}
	return s.report(wire.WatchEvent{Event: event, Path: wire.Bytes(n.entryPath(name)), IsDirectory: dir})
}

// handleAdded reports a new entry of a directory, unless a listing has already reported it (`known`). In
// a recursive watch, it also watches a new directory.
func (s *inotifyScan) handleAdded(n *dirNode, name string, dir, known bool) error {
	c := n.children[name]
	switch {
	case c != nil && c.wd >= 0 && dir:
		// The name now belongs to a new directory, but inotify never reported the removal of the old one.
		return overflowError{wire.OverflowChanged}
	case c != nil && !dir:
		s.unwatchSubtree(c)
	}

	if !known {
		if err := s.reportEntry(wire.WatchCreated, n, name, dir); err != nil {
			return err
		}
	}

	if !dir || !s.target.recursive() {
		return nil
	}

	if c = n.children[name]; c == nil {
		c = n.addChild(name)
		s.unwatchedCount++
	}

	return s.watchUnwatchedDirs(c)
}

// handleRemoved reports an entry that is gone, and removes it from the tree.
func (s *inotifyScan) handleRemoved(n *dirNode, name string, dir bool) error {
	n.takeListedName(name, 0)
	if c := n.children[name]; c != nil && dir {
		s.unwatchSubtree(c)
	}
	return s.reportEntry(wire.WatchRemoved, n, name, dir)
}

// handleMovedFrom handles the first half of a rename (IN_MOVED_FROM). If another entry was moved to this name just
// before, one system call may have exchanged the two entries. In that case, both names still exist.
func (s *inotifyScan) handleMovedFrom(ctx context.Context, n *dirNode, x inotifyNotice, movedIn movedInEntry) error {
	dir := x.mask&unix.IN_ISDIR != 0
	to, paired := s.awaitMovedTo(ctx, x.cookie)
	target := s.byWd[to.wd]
	paired = paired && target != nil
	var there, thereDir bool

	back := paired && movedIn.from == (dirEntryKey{to.wd, to.name})
	switch {
	case movedIn.name != x.name, paired && !back && movedIn.from.wd > 0:
		// The names of the two renames do not match, so the entries were not exchanged.
	case back && (dir || movedIn.isDir):
		// Either an entry was renamed and then renamed back, or two entries were exchanged. The
		// notices do not tell which directory has which name now.
		return overflowError{wire.OverflowChanged}
	default:
		var err error
		there, thereDir, err = s.entryExists(n, x.name)
		reappeared := paired && !back && there
		involvesDir := dir || thereDir
		if err != nil || (reappeared && involvesDir) {
			return overflowError{wire.OverflowChanged}
		}
	}

	var err error
	if paired {
		target.lastMovedIn = movedInEntry{to.name, dir, dirEntryKey{n.wd, x.name}}
		err = s.handleRenamed(n, x.name, target, to.name, dir)
	} else {
		err = s.handleRemoved(n, x.name, dir)
	}
	if err != nil || !there {
		return err
	}

	return s.handleAdded(n, x.name, thereDir, false)
}

// awaitMovedTo waits for the IN_MOVED_TO event that completes the rename with the given cookie.
func (s *inotifyScan) awaitMovedTo(ctx context.Context, cookie uint32) (inotifyNotice, bool) {
	deadline := time.NewTimer(movedToTimeout)
	defer deadline.Stop()

	for over := false; ; {
		if _, err := s.queue.drainKernelQueue(); err != nil {
			return inotifyNotice{}, false // queue.next() returns this error later, which ends the scan
		}
		if to, ok := s.queue.takeMovedTo(cookie); ok || over {
			return to, ok
		}

		select {
		case <-s.queue.arrived:
		case <-ctx.Done():
			over = true
		case <-deadline.C:
			over = true
		}
	}
}

// handleRenamed reports an entry that was moved within the tree, and moves its node.
func (s *inotifyScan) handleRenamed(n *dirNode, name string, to *dirNode, toName string, dir bool) error {
	n.takeListedName(name, 0)
	to.takeListedName(toName, 0)
	c, there := n.children[name], to.children[toName]
	switch {
	case there != nil && there.wd >= 0 && dir: // two directories were exchanged
		return overflowError{wire.OverflowChanged}
	case there != nil:
		s.unwatchSubtree(there)
	case c != nil && !dir:
		s.unwatchSubtree(c)
	}

	seen, seenTo := n != s.root || s.target.includesTopLevel(name), to != s.root || s.target.includesTopLevel(toName)
	var err error
	switch {
	case seen && seenTo:
		err = s.report(wire.WatchEvent{Event: wire.WatchRenamed,
			FromPath: wire.Bytes(n.entryPath(name)), Path: wire.Bytes(to.entryPath(toName)), IsDirectory: dir})
	case seen:
		err = s.reportEntry(wire.WatchRemoved, n, name, dir)
	case seenTo:
		err = s.reportEntry(wire.WatchCreated, to, toName, dir)
	}
	if err != nil {
		return err
	}

	if !dir || !s.target.recursive() {
		return nil
	}

	if c == nil {
		c = to.addChild(toName)
		s.unwatchedCount++
	} else {
		delete(n.children, name)
		c.parent, c.name = to, toName
		if to.children == nil {
			to.children = map[string]*dirNode{}
		}
		to.children[toName] = c
	}

	return s.watchUnwatchedDirs(c)
}

// entryExists reports whether the name exists now, and whether it is a directory.
func (s *inotifyScan) entryExists(n *dirNode, name string) (there, dir bool, err error) {
	fd, err := s.openVerifiedDir(n)
	if err != nil {
		return false, false, err
	}
	var st unix.Stat_t
	err = unix.Fstatat(fd, name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) {
		return false, false, nil
	}
	return err == nil, st.Mode&unix.S_IFMT == unix.S_IFDIR, err
}
