// Package watch reports changes in a directory tree of this machine, in order and as the kernel reports
// them (R35). If events may have been lost, it says so with an overflow event, and the client must read the
// tree again.
//
// On Linux it uses inotify. inotify watches single directories, not trees, and its events
// ("notices" in this package) name an entry of a watched directory. That leaves three problems.
//
// # A new directory can change before it is watched
//
// The package first watches a directory and then lists it:
//   - An entry that existed before the watch is in the listing. If it has not changed since,
//     readdir returns it exactly once.
//   - An entry that was created after the listing produces a notice.
//   - An entry that was created in between is in the listing and also produces a notice. This notice is
//     skipped.
//
// Notices are processed after the listing, so the last event for a name is the correct one.
//
// # A name can lead to a different directory later
//
// A notice says that a directory x was created. Before the package opens x, another directory can
// get that name. Therefore:
//
//  1. The watch is added to the open directory (through /proc/self/fd), not to its name.
//  2. Then all notices that the kernel has queued are read.
//  3. If one of them says that x was created, deleted or moved, the watch is removed again. The
//     package looks at x again when it processes that notice.
//  4. If there is no such notice, the open directory really is x. Its parent was watched all the time, and the
//     kernel queues the notice of a change before it unlocks the parent directory. No second change could
//     therefore have put another x there without a notice.
//
// Paths are opened from the root of the tree down, without following symlinks. At each step, the device
// and inode number are compared with those of the directory that is watched there. The watch keeps the
// inode in use, so its number cannot be reused. If the numbers differ, the directory was moved, and the
// kernel sends a notice about that.
//
// A watched directory d can be moved to a parent that is not watched yet. When this package later finds d there
// and adds a watch, the kernel returns the existing one. Normally the old path no longer leads to d. If it
// does, d has two paths because of a bind mount. It is then watched at the first path, and the second path is
// reported as unwatched.
//
// # One system call changes two names
//
// A rename with RENAME_EXCHANGE swaps two entries. The kernel reports it as two renames, one in each
// direction. For files, the package checks whether both names exist. For directories, it reports an
// overflow and starts again. In every other case, a directory can take over a name only after a notice has
// reported that the old entry with that name is gone. If this notice seems to be missing, the package reports
// an overflow too.
//
// # Limits
//
// Notices are queued in memory up to a limit, and then in the kernel up to its own limit. Events
// that the client has not read have a limit too. Each producer waits for its consumer. If a client
// stops reading, the queues fill one after another, until the kernel or the queue in this package
// reports that it is full. After every overflow, everything starts again with a new inotify
// instance, a new tree and new listings. Nothing from before the overflow is reused.
//
// inotify does not report writes through mmap, changes that another computer makes on a network
// file system, or a mount on top of a directory. Nor does it report that the root of the tree has lost its path
// through a change further up. The package checks the path before each event and once a second, and ends the watch.
//
// On other systems, the package uses fsnotify, which identifies directories by name.
//
// # macOS
//
// A rename is reported as removed and created.
//
// The package knows nothing about HTTP, tokens or path resolution. Its caller opens the directory.
package watch
