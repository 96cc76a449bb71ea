// Package facts collects what the machine reports about itself: its distribution, kernel, host name, time zone and boot time,
// whether a reboot is due, and the K=V lines in a directory. It must not know the plane or the orders.
//
// A check-in uses the cached facts, so a hung disk never delays it (R17). While nothing changes on the machine, the
// facts stay the same, because the plane writes its database whenever a check-in's body differs from the last one. The
// boot time could break that: it is computed from two clocks, and so it jitters.
//
// # Details
//
//   - `session_notices`: with `report_sessions=yes`, a total that increases each time a named session starts waiting
//     or finishes unread. Killed sessions do not count.
//   - The files are read in name order, skipping hidden files and backups. They cannot override a built-in fact. A
//     link to a share that does not respond keeps its last values until the agent restarts.
package facts

import (
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/core/protocol/wire"
)

// bootJitter is how far the computed boot time must move before the fact changes, as after a step of the clock.
const bootJitter = time.Minute

// Collector keeps the facts of the machine. It is safe for concurrent use.
type Collector struct {
	CustomDir string // the directory of the custom facts
	Log       hclog.Logger
	// CountAttentionSessions is called only if the machine's owner has asked for the counts.
	CountAttentionSessions func() (counts wire.SessionCounts, notices uint64)

	last       atomic.Pointer[map[string]string]
	refreshing atomic.Bool // a Collect call started by CollectWithTimeout is still running

	mu                 sync.Mutex // held during Collect
	custom             customReader
	reportedBootTime   time.Time
	lastIgnoredReasons []string // what the last Collect ignored, so that the log says it once
}

// Last returns the facts, or nil before the first Collect. It never waits. The caller must not change the map.
func (c *Collector) Last() map[string]string {
	if facts := c.last.Load(); facts != nil {
		return *facts
	}
	return nil
}

// CollectWithTimeout collects and returns the facts. It returns nil if that takes longer than `limit`, or if an earlier call still
// waits for the disk.
func (c *Collector) CollectWithTimeout(limit time.Duration) map[string]string {
	if c.refreshing.Swap(true) {
		return nil
	}

	done := make(chan struct{})
	go func() { // nobody can wait for a disk that hangs; c.refreshing keeps this goroutine the only one
		c.Collect()
		c.refreshing.Store(false)
		close(done)
	}()

	select {
	case <-done:
		return c.Last()
	case <-time.After(limit):
		return nil
	}
}

// Collect collects the facts. It may block on disk I/O.
func (c *Collector) Collect() {
	c.mu.Lock()
	defer c.mu.Unlock()

	facts, ignored := c.custom.read(c.CustomDir)
	if !slices.Equal(ignored, c.lastIgnoredReasons) {
		for _, why := range ignored {
			c.Log.Warn("ignoring facts", "why", why)
		}
		c.lastIgnoredReasons = ignored
	}

	release := kernelRelease()
	facts[wire.FactKernel] = release
	facts[wire.FactDistribution], facts[wire.FactDistributionVersion] = distribution()
	facts[wire.FactRebootDue] = rebootDueFact(release)
	facts[wire.FactHostname], _ = os.Hostname()
	facts[wire.FactBootTime] = c.stableBootTime(bootTime())
	facts[wire.FactUTCOffset] = time.Now().In(clock.CurrentZone()).Format(wire.UTCOffsetLayout)
	if facts[wire.FactReportSessions] == "yes" {
		counts, notices := c.CountAttentionSessions()
		facts[wire.FactSessionsWaiting] = strconv.Itoa(counts.Waiting)
		facts[wire.FactSessionsUnread] = strconv.Itoa(counts.FinishedUnread)
		facts[wire.FactSessionNotices] = strconv.FormatUint(notices, 10)
	}

	maps.DeleteFunc(facts, func(_, value string) bool { return value == "" })
	c.last.Store(&facts)
}

// stableBootTime returns the boot time to report, or "" if it is unknown.
func (c *Collector) stableBootTime(computed time.Time) string {
	if computed.IsZero() {
		return ""
	}
	if computed.Sub(c.reportedBootTime).Abs() > bootJitter {
		c.reportedBootTime = computed.Round(0) // without its monotonic reading, so that the comparison sees a step of the clock
	}
	return c.reportedBootTime.UTC().Format(time.RFC3339)
}

func kernelRelease() string {
	var name unix.Utsname
	if unix.Uname(&name) != nil {
		return ""
	}
	return strings.TrimSpace(unix.ByteSliceToString(name.Release[:]))
}
