package login

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/system/durable"
)

// GroupWatcher detects when the account's groups differ from those of this process. A running process keeps its
// groups even after the account has left them. GroupWatcher is safe for concurrent use.
type GroupWatcher struct {
	AccountName string
	// FromServiceManager is true if this process got its groups from a long-running service manager, whose own groups
	// may be outdated. If it is false, any difference between the process's and the account's groups at startup
	// is assumed to be intentional (SupplementaryGroups=, or a container).
	FromServiceManager bool
	// AccountGroupsAtStart holds the groups that the account had when this process started. If the field is nil, the first
	// Compare call fills it in. The value must be carried over when agentd restarts with exec.
	AccountGroupsAtStart []int
	// RecordFile, if set, is the path of a file that records the account's groups for later agentd processes. A supervising
	// script or an old login can pass a group to such a process even though the account has left that group. The
	// record lets the process report the group as lost instead of assuming that the difference is intentional.
	RecordFile string

	mu                 sync.Mutex   // held during a comparison
	lastGroupFileStamp atomic.Int64 // groupFileStamp at the last comparison
	lastDifference     atomic.Pointer[GroupChange]
}

// GroupChange lists the IDs of the groups that the account has lost and gained.
type GroupChange struct{ Lost, Gained []int }

// groupFileStamp combines the modification times of /etc/group and /etc/passwd, to detect changes to either.
func groupFileStamp() (sum int64) {
	for _, file := range []string{"/etc/group", "/etc/passwd"} { // /etc/passwd holds the primary group
		if st, err := os.Stat(file); err == nil {
			sum += st.ModTime().UnixNano()
		}
	}
	return sum
}

// FilesChanged reports whether /etc/group or /etc/passwd has changed since the last comparison. It is fast, but does not
// see changes in a directory service.
func (g *GroupWatcher) FilesChanged() bool { return g.lastGroupFileStamp.Load() != groupFileStamp() }

// LastDifference returns the result of the last comparison, or nil if the groups were the same.
func (g *GroupWatcher) LastDifference() *GroupChange { return g.lastDifference.Load() }

// RefreshDifference looks up the account's groups and compares them with those of this process. If the lookup fails, the
// previous result is kept.
func (g *GroupWatcher) RefreshDifference(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.lastGroupFileStamp.Store(groupFileStamp())
	own, err := os.Getgroups()
	if err != nil || runtime.GOOS == "darwin" { // macOS looks up memberships at each access
		return
	}
	if now := parseIDs(commandOutput(context.WithoutCancel(ctx), "id", "-G", "--", g.AccountName)); now != nil {
		g.lastDifference.Store(g.difference(append(own, os.Getegid()), now))
	}
}

// parseIDs reads numbers that are separated by spaces. It returns nil if the text contains anything else.
func parseIDs(text string) (ids []int) {
	for word := range strings.FieldsSeq(text) {
		id, err := strconv.Atoi(word)
		if err != nil {
			return nil
		}
		ids = append(ids, id)
	}
	return ids
}

// swapRecordedGroups returns the account's earlier groups, as recorded in g.RecordFile. It then updates the file to list
// the account's current groups, and the recorded groups that this process still has. Errors are ignored, because the
// comparison also works without the file, only less accurately.
func (g *GroupWatcher) swapRecordedGroups(own, now []int) []int {
	if g.RecordFile == "" {
		return nil
	}
	text, _ := durable.ReadPrivate(g.RecordFile, 1<<20)
	had := parseIDs(string(text))
	stillOwn := without(had, without(had, own))
	if keep := without(slices.Concat(now, stillOwn), nil); !slices.Equal(keep, had) {
		durable.WriteFile(g.RecordFile, []byte(strings.Trim(fmt.Sprint(keep), "[]")+"\n"), 0o600)
	}
	return had
}

// difference compares the groups of the process with those that the account has now.
func (g *GroupWatcher) difference(own, now []int) *GroupChange {
	if g.AccountGroupsAtStart == nil {
		g.AccountGroupsAtStart = now
	}

	c := GroupChange{Lost: without(own, now), Gained: without(now, own)}
	if !g.FromServiceManager {
		intended := without(own, slices.Concat(g.AccountGroupsAtStart, g.swapRecordedGroups(own, now)))
		c.Lost, c.Gained = without(c.Lost, intended), without(c.Gained, g.AccountGroupsAtStart)
	}

	if len(c.Lost)+len(c.Gained) == 0 {
		return nil
	}

	return &c
}

// without returns the sorted IDs that are in `all` but not in `some`.
func without(all, some []int) []int {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(all))), func(id int) bool { return slices.Contains(some, id) })
}
