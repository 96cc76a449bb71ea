//go:build !portable

package watch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// dirNode represents one directory in the watched tree.
type dirNode struct {
	parent              *dirNode
	name                string
	wd                  int // inotify watch descriptor; -1 if the directory is not watched
	dev, ino            uint64
	reportedUnwatchable bool // the client was told that this directory cannot be watched
	children            map[string]*dirNode
	// `listedNames` holds the names that were reported when this directory was listed. Queued notices about these
	// names are duplicates and are skipped. `listedUntilSeq` is the sequence number of the last possible duplicate.
	listedNames    map[string]bool
	listedUntilSeq uint64
	// `lastMovedIn` is the last entry that was moved into the directory. It is cleared when another entry of the
	// directory is created, moved or deleted.
	lastMovedIn movedInEntry
}

// movedInEntry is an entry that was moved into a directory. `from` is its previous location, or the zero value if it
// came from an unwatched directory.
type movedInEntry struct {
	name  string
	isDir bool
	from  dirEntryKey
}

func (n *dirNode) relativePath() string {
	if n.parent == nil {
		return ""
	}
	return n.parent.entryPath(n.name)
}

// entryPath returns the path of a name in the directory.
func (n *dirNode) entryPath(name string) string {
	at := []string{name}
	for ; n.parent != nil; n = n.parent {
		at = append(at, n.name)
	}
	for i, j := 0, len(at)-1; i < j; i, j = i+1, j-1 {
		at[i], at[j] = at[j], at[i]
	}
	return strings.Join(at, "/")
}

func (n *dirNode) addChild(name string) *dirNode {
	c := &dirNode{parent: n, name: name, wd: -1}
	if n.children == nil {
		n.children = map[string]*dirNode{}
	}
	n.children[name] = c
	return c
}

// takeListedName reports whether the name was in the directory's listing, and then forgets the name. `now` is the
// sequence number of the current notice.
func (n *dirNode) takeListedName(name string, now uint64) bool {
	if now > n.listedUntilSeq {
		n.listedNames = nil
	}
	known := n.listedNames[name]
	delete(n.listedNames, name)
	return known
}

// inotifyScan watches a directory tree with inotify. If events are lost, a new inotifyScan replaces it.
type inotifyScan struct {
	target          *Target
	rootFd          int // file descriptor of the tree's root
	root            *dirNode
	byWd            map[int]*dirNode
	queue           *inotifyQueue
	report          func(wire.WatchEvent) error
	listedEventType string // event type for entries found by listing: "exists" in the initial scan, then "created"
	unwatchedCount  int    // number of nodes that are not watched
	direntBuf       []byte

	// The directory that was opened last stays open, because its children are usually opened
	// next.
	cachedDir   *dirNode
	cachedDirFd int
}

// testHook calls the test's hook, which can change the tree at this point.
func (s *inotifyScan) testHook(step string) {
	if s.target.testHook != nil {
		s.target.testHook(step)
	}
}

// inotifyMask is the inotify event mask. Only directories are watched, and they report changes to their entries.
// Changes to files that were deleted but are still open are excluded.
const inotifyMask = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVED_FROM | unix.IN_MOVED_TO | unix.IN_MODIFY | unix.IN_CLOSE_WRITE |
	unix.IN_ATTRIB | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF | unix.IN_ONLYDIR | unix.IN_EXCL_UNLINK

func newInotifyScan(t *Target) (*inotifyScan, error) {
	q, err := newInotifyQueue()
	if err != nil {
		return nil, watchError(err, t.Path)
	}

	l := &inotifyScan{target: t, rootFd: int(t.Dir.Fd()), root: &dirNode{wd: -1}, byWd: map[int]*dirNode{}, queue: q, listedEventType: wire.WatchExists,
		direntBuf: make([]byte, 32<<10), cachedDirFd: -1}
	var st unix.Stat_t
	if err = unix.Fstat(l.rootFd, &st); err == nil {
		l.root.dev, l.root.ino = uint64(st.Dev), st.Ino
		l.root.wd, err = addWatch(q.fd, l.rootFd)
	}
	if err != nil {
		q.close()
		return nil, watchError(err, t.Path)
	}

	l.byWd[l.root.wd] = l.root
	return l, nil
}

// addWatch adds an inotify watch by file descriptor, so it works even if the directory was renamed after it was opened.
func addWatch(inotify, fd int) (int, error) {
	return unix.InotifyAddWatch(inotify, fmt.Sprintf("/proc/self/fd/%d", fd), inotifyMask)
}

func (s *inotifyScan) close() {
	s.closeCachedDir()
	s.queue.close()
}

func (s *inotifyScan) closeCachedDir() {
	if s.cachedDirFd >= 0 {
		unix.Close(s.cachedDirFd)
	}
	s.cachedDir, s.cachedDirFd = nil, -1
}

// errMoving means that a directory may have been moved away from its path in the tree. A notice that is in
// the queue or about to arrive reports the new path.
var errMoving = errors.New("the directory is being moved")

// openVerifiedDir opens a directory of the tree. It follows no symlinks. It checks that each directory along the path has
// the device and inode number recorded in its node.
func (s *inotifyScan) openVerifiedDir(n *dirNode) (int, error) {
	if n == s.cachedDir {
		return s.cachedDirFd, nil
	}

	s.closeCachedDir()
	var steps []*dirNode
	for x := n; x.parent != nil; x = x.parent {
		steps = append(steps, x)
	}

	fd, err := unix.Openat(s.rootFd, ".", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}

	for _, step := range slices.Backward(steps) {
		next, err := unix.Openat(fd, step.name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		unix.Close(fd)
		if err != nil {
			return -1, err
		}
		fd = next
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil || uint64(st.Dev) != step.dev || st.Ino != step.ino {
			unix.Close(fd)
			return -1, errMoving
		}
	}

	s.cachedDir, s.cachedDirFd = n, fd
	return fd, nil
}

// watchAndList watches a directory, lists it, and adds nodes for its subdirectories. If the directory is
// being moved, watchAndList does nothing, because a later notice reports the new path.
func (s *inotifyScan) watchAndList(n *dirNode) error {
	fd, err := s.openAndWatch(n)
	if err != nil {
		return s.handleWatchError(n, err)
	}
	defer unix.Close(fd)
	s.testHook("list")
	return s.reportEntries(n, fd)
}

// openAndWatch opens a directory and watches it, if it is still at its path in the tree.
func (s *inotifyScan) openAndWatch(n *dirNode) (int, error) {
	if n.parent.wd < 0 {
		return -1, errMoving
	}

	at, err := s.openVerifiedDir(n.parent)
	if err != nil {
		return -1, err
	}

	fd, err := unix.Openat(at, n.name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}

	s.testHook("watch")
	var st unix.Stat_t
	wd := -1
	if err = unix.Fstat(fd, &st); err == nil {
		wd, err = addWatch(s.queue.fd, fd)
	}
	if err == nil {
		s.testHook("drain")
		owner := s.byWd[wd]
		_, err = s.queue.drainKernelQueue()
		switch {
		case err != nil:
		case s.queue.hasQueuedDirChange(n.parent.wd, n.name):
			if owner == nil {
				unix.InotifyRmWatch(s.queue.fd, uint32(wd))
			}
			err = errMoving
		case owner != nil:
			err = s.disownWatchIfMoved(owner)
		}
	}
	if err != nil {
		unix.Close(fd)
		return -1, err
	}

	n.wd, n.dev, n.ino = wd, uint64(st.Dev), st.Ino
	s.byWd[wd] = n
	s.unwatchedCount--
	n.reportedUnwatchable = false
	return fd, nil
}

// errTwoPaths means that a directory is already watched under another path.
var errTwoPaths = errors.New("the directory is already watched under another path")

// disownWatchIfMoved handles a directory that is already watched under another path, by the node `owner`. If that path is
// stale, the directory was moved and the notice is still queued. disownWatchIfMoved then marks `owner` as unwatched, so that
// the caller can use its inotify watch for the new path. If both paths are valid, one is a bind mount, and disownWatchIfMoved
// returns errTwoPaths.
func (s *inotifyScan) disownWatchIfMoved(owner *dirNode) error {
	if owner == s.cachedDir {
		s.closeCachedDir()
	}
	if _, err := s.openVerifiedDir(owner); err == nil {
		return errTwoPaths
	}
	delete(s.byWd, owner.wd)
	owner.wd = -1
	s.unwatchedCount++
	return nil
}

// handleWatchError handles a failure to watch a directory. A moved or deleted directory is ignored. A directory that is
// unreadable or has two paths is reported to the client once. Any other error is returned and ends the scan.
func (s *inotifyScan) handleWatchError(n *dirNode, err error) error {
	var reason string
	switch {
	case errors.Is(err, errMoving), errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP), errors.Is(err, unix.ESTALE):
		return nil
	case errors.Is(err, errTwoPaths):
		reason = wire.UnwatchedTwice
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		reason = wire.UnwatchedForbidden
	case errors.As(err, new(overflowError)):
		return err
	default:
		return watchError(err, s.target.Path+"/"+n.relativePath())
	}

	if n.reportedUnwatchable {
		return nil
	}

	n.reportedUnwatchable = true
	return s.report(wire.WatchEvent{Event: wire.WatchUnwatched, Path: wire.Bytes(n.relativePath()), IsDirectory: true, Reason: reason})
}

// maxListed limits how many names from one directory listing are kept in dirNode.listedNames.
const maxListed = 1 << 16

// reportEntries reports the entries of a directory that is already watched.
func (s *inotifyScan) reportEntries(n *dirNode, fd int) error {
	var names []string
	for {
		size, err := unix.ReadDirent(fd, s.direntBuf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		isAtEnd := size <= 0 && err == nil
		if isAtEnd || errors.Is(err, unix.ENOENT) {
			break
		}
		if err != nil {
			return watchError(err, s.target.Path+"/"+n.relativePath())
		}

		for b := s.direntBuf[:size]; len(b) > 0; {
			var e entry
			if e, b = parseEntry(b); e.name == "" || e.name == "." || e.name == ".." {
				continue
			}

			if e.typeUnknown {
				var st unix.Stat_t
				if unix.Fstatat(fd, e.name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil {
					continue
				}
				e.isDir = st.Mode&unix.S_IFMT == unix.S_IFDIR
			}

			if err := s.handleListedEntry(n, e); err != nil {
				return err
			}
			if len(names) < maxListed {
				names = append(names, e.name)
			}
		}
	}

	if _, err := s.queue.drainKernelQueue(); err != nil {
		return err
	}
	n.listedUntilSeq = s.queue.lastQueuedSeq()
	if n.listedUntilSeq == 0 || s.listsSilently() {
		return nil
	}

	n.listedNames = make(map[string]bool, len(names))
	for _, name := range names {
		n.listedNames[name] = true
	}

	return nil
}

// listsSilently reports whether this is the initial scan, and the client did not ask for existing entries.
func (s *inotifyScan) listsSilently() bool {
	return s.listedEventType == wire.WatchExists && !s.target.ReportExisting
}

// handleListedEntry emits an event for a directory entry. In a recursive watch, it also adds subdirectories to the tree.
func (s *inotifyScan) handleListedEntry(n *dirNode, e entry) error {
	if e.isDir && s.target.recursive() && n.children[e.name] == nil {
		n.addChild(e.name)
		s.unwatchedCount++
	}
	isExcluded := n == s.root && !s.target.includesTopLevel(e.name)
	if s.listsSilently() || isExcluded {
		return nil
	}
	return s.report(wire.WatchEvent{Event: s.listedEventType, Path: wire.Bytes(n.entryPath(e.name)), IsDirectory: e.isDir})
}

// entry is a directory entry, as returned by getdents64(2).
type entry struct {
	name               string
	isDir, typeUnknown bool
}

func parseEntry(b []byte) (entry, []byte) {
	const head = 19 // size of the fields inode, offset, length and type
	if len(b) < head {
		return entry{}, nil
	}
	size := int(binary.NativeEndian.Uint16(b[16:]))
	if size < head || size > len(b) {
		return entry{}, nil
	}
	name, _, _ := strings.Cut(string(b[head:size]), "\x00")
	return entry{name: name, isDir: b[18] == unix.DT_DIR, typeUnknown: b[18] == unix.DT_UNKNOWN}, b[size:]
}

// watchUnwatchedDirs watches n and all directories below it, unless they are watched already.
func (s *inotifyScan) watchUnwatchedDirs(n *dirNode) error {
	if s.unwatchedCount == 0 {
		return nil
	}

	for todo := []*dirNode{n}; len(todo) > 0; {
		x := todo[0]
		todo = todo[1:]
		if x.wd < 0 {
			if err := s.watchAndList(x); err != nil {
				return err
			}
		}
		for _, c := range x.children {
			todo = append(todo, c)
		}
	}

	return nil
}

// unwatchSubtree removes a directory and everything below it from the tree.
func (s *inotifyScan) unwatchSubtree(n *dirNode) {
	if n == s.cachedDir {
		s.closeCachedDir()
	}

	if n.wd >= 0 {
		delete(s.byWd, n.wd)
		unix.InotifyRmWatch(s.queue.fd, uint32(n.wd)) // the call fails if the watch has already ended
	} else {
		s.unwatchedCount--
	}

	for _, c := range n.children {
		s.unwatchSubtree(c)
	}

	if n.parent != nil && n.parent.children[n.name] == n {
		delete(n.parent.children, n.name)
	}
}

// watchError explains an inotify error. If a system limit was reached, it names the limit and its remedy.
func watchError(err error, path string) error {
	switch {
	case errors.Is(err, unix.ENOSPC):
		return limitError(path, "watches")
	case errors.Is(err, unix.EMFILE):
		if fd, err := unix.Open("/", unix.O_PATH|unix.O_CLOEXEC, 0); err == nil { // open works, so EMFILE came from the inotify instance limit
			unix.Close(fd)
			return limitError(path, "instances")
		}
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		return &wire.Refusal{Code: wire.CodeForbidden, Msg: fmt.Sprintf("the account does not have permission to read %s", path)}
	}

	return &wire.Refusal{Code: wire.CodeInternal, Msg: fmt.Sprintf("cannot watch %s: %v", path, err)}
}

// limitError returns the error for an exhausted inotify limit. `kind` is "watches" or "instances". Both
// the system and the user namespace set a limit, and the error names the lower one.
func limitError(path, kind string) *wire.Refusal {
	const hint = "raise the limit on that machine with `sysctl %s=NUMBER` (to keep the new limit after a reboot, set it in /etc/sysctl.d too), or watch fewer directories, for example with --shallow"
	name, lowest, value := "fs.inotify.max_user_"+kind, math.MaxInt, ""
	for _, limit := range []string{name, "user.max_inotify_" + kind} {
		b, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(limit, ".", "/")) // if this fails, so does Atoi below
		if n, err := strconv.Atoi(string(bytes.TrimSpace(b))); err == nil && n < lowest {
			name, lowest, value = limit, n, fmt.Sprintf(" (%s is %d)", limit, n)
		}
	}
	return &wire.Refusal{Code: wire.CodeWatchLimit, Hint: fmt.Sprintf(hint, name),
		Msg: fmt.Sprintf("cannot watch %s: the account has reached its limit of inotify %s%s", path, kind, value)}
}
