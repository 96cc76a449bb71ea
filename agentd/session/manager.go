// Package session manages the sessions of a machine for agentd. It starts a session host for each
// session, finds the running session hosts again after agentd restarts, and reports how the other
// sessions ended.
//
// The state of a session is in its directory: the files `record`, `lock` and `exit`, and the spool. agentd
// keeps no session state only in memory, so nothing is lost when it exits (R34).
//
// A session host is in one of three states. It is alive if its lock is held, and gone if the lock is free.
// Any other error means "cannot tell". agentd reuses or deletes a session's files only if the session host
// is gone. A PID alone proves nothing, because PIDs are reused.
//
// # Limits and rare cases
//
// A machine keeps at most 100 finished sessions of each kind, such as read, unread or `rsh`. So that a burst of
// commands does not lose its results, it keeps up to 1,000 for their first five minutes. If space runs out, unread
// sessions are deleted last.
//
// If the program or `--dir` is on a slow share or a busy disk, `exec --detach` waits up to a minute for the start. It
// then fails and names the session, which can still start later.
//
// # On a broken disk
//
//   - If the agent's directory is full or unwritable, the agent keeps the records of sessions, stops and drains in
//     memory. If the disk is frozen, or does not respond for two seconds, this applies to sessions without --name or
//     --detach.
//   - A command that freezes the disk can block on its next line, unless its output goes to a pipe or file.
//   - A client that is following a command when the disk fails still gets all output.
//   - A stop or drain is saved within 30 seconds after the disk is repaired.
//
// # At the task limit
//
// Running jobs continue, but new commands and relayed connections cannot start, and the agent cannot restart. fleet
// order cancel --running frees tasks, as does fleet kill over a connection that is still open.
//
// # Working on a broken disk
//
//   - If the home directory is missing or inaccessible, pass --dir /.
//   - If a machine was stopped or drained before its disk became read-only, fleet cannot undo that. Use ssh to repair the
//     disk first. Without systemd, an agent cannot start on a read-only disk.
//
// The package knows nothing about HTTP, API tokens or the plane.
package session

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/system/durable"
)

const (
	recordFile         = "record"
	failedSuffix       = ".failed"
	startTimeout       = 10 * time.Second
	hostRequestTimeout = 2 * time.Second

	// defaultOutputLimit is the size limit of a session's output in bytes, if the request sets none.
	defaultOutputLimit = 64 << 20
	maxOutputLimit     = 4 << 30
	maxRunning         = 256

	// Retention limits for ended sessions: count for each rank, age, and total size in bytes.
	maxEndedPerRank = 100
	maxEndedAge     = 7 * 24 * time.Hour
	maxEndedBytes   = 512 << 20
)

// Manager manages the sessions in one data directory. It is safe for concurrent use.
type Manager struct {
	SessionsDir string // DATA/sessions
	RuntimeDir  string // the runtime directory, which contains the session hosts' sockets
	ShimPath    string // absolute path of agentd-shim
	Account     account.Account
	Getenv      func(string) string
	Umask       int // umask of the account, which can differ from agentd's own
	// CgroupsDelegated means that agentd runs as a systemd service and may create cgroups below its own.
	CgroupsDelegated  bool
	Hostname          string
	MachineID         func() string
	Log               hclog.Logger
	Activity          *activitylog.Recorder // can be nil
	OnUsabilityChange func()                // called when the result of UnusableBlocker has changed
	// OnStarted, if it is not nil, is called after a session has started. It must not block.
	OnStarted func()
	// OnOrderEnded, if it is not nil, is called after the session of an order has ended. It must not block.
	OnOrderEnded func()
	// MustDelayUnfinished, if it is not nil, reports whether unfinished sessions must wait before they continue.
	MustDelayUnfinished func() bool

	noticeTally *noticeTally // nil before the first CountNeedingAttention

	mu                sync.Mutex
	startingIDs       map[string]bool
	lastStartFailure  atomic.Pointer[startFailure] // set if the most recent session failed to start
	shimBaseline      shimBaseline
	hosts             hostPool
	maybeAliveIDs     map[string]struct{} // the IDs of the sessions that may still be running
	inMemoryIDs       map[string]struct{} // those whose output is in memory; see allotMemory
	preexistingLoaded bool                // true once maybeAliveIDs includes the sessions from before agentd started
	exclusiveOrder    *exclusiveOrder     // the session of an order that excludes all other sessions, or nil
	hostPIDs          unreapedHosts
	limitComparer     login.LimitComparer
	exitedByID        atomic.Pointer[map[string]*exitedEntry] // List's cache of ended sessions, by ID; copy-on-write

	namedStartMu   sync.Mutex // held while a session with a name starts
	terminatingIDs sync.Map   // its keys are the IDs of the sessions that Terminate is ending

	cgroupsOnce     sync.Once
	cgroupParentDir string // see cgroupParent

	fallbackDirOnce   sync.Once
	fallbackDirExists atomic.Bool // see mayHaveFallbackSessions

	sweepPending atomic.Bool
	lastSweepAt  atomic.Int64 // when the last sweep began, Unix nanoseconds
	background   sync.WaitGroup
	closed       chan struct{} // see closedChan
}

// record is the content of the file "record" in a session's directory. It never contains the
// environment or the input of the command. Older agents ignore unknown fields.
type record struct {
	ID                 string     `json:"id"`
	Argv0              string     `json:"argv0"`
	Argv               []string   `json:"argv,omitempty"` // see assignments.Mask and truncateArgv
	ArgvCut            bool       `json:"argv_cut,omitempty"`
	Workspace          string     `json:"workspace,omitempty"`
	StartedAt          wire.Time  `json:"started_at"`
	PTY                bool       `json:"pty"`
	HostSocket         string     `json:"socket"`
	HostToken          string     `json:"token"`
	AcceptsHandover    bool       `json:"takes,omitempty"` // the session host supports frame.Take; older session hosts do not
	OrderID            string     `json:"order,omitempty"` // the ID of the order that started the session
	RunsAlone          bool       `json:"alone,omitempty"` // see Order.RunsAlone
	Relay              *Relay     `json:"meeting,omitempty"`
	StartedBy          wire.Actor `json:"by,omitzero"`
	Name               string     `json:"name,omitempty"`
	HangUpOnDisconnect bool       `json:"hang_up,omitempty"`
	HostMarksRead      bool       `json:"marks_read,omitempty"` // the session host creates shim.ReadMarkFile; older ones do not

	extraFiles map[string][]byte // further files for the session's directory, by name; an empty one is not created
}

// Manager's methods return these errors, possibly wrapped. The API maps them to error codes.
var (
	ErrNotFound         = errors.New("no such session")
	ErrHostStateUnknown = errors.New("cannot tell whether the session host is alive")
	ErrEnded            = errors.New("the session has ended")
	ErrNameTaken        = errors.New("you already have a running session with this name")
	ErrBadSignal        = errors.New("bad signal")
	ErrTooMany          = fmt.Errorf("too many running sessions (limit %d)", maxRunning)
)

// load reads a session's record.
func (m *Manager) load(id string) (*record, error) {
	if !wire.IsSessionID(id) {
		return nil, ErrNotFound
	}

	b, err := durable.ReadPrivate(filepath.Join(m.dirOf(id), recordFile), 64<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read session record: %w", err)
	}

	var r record
	if err := json.Unmarshal(b, &r); err != nil || r.ID != id {
		return nil, errors.New("cannot read session record: it is damaged")
	}

	return &r, nil
}

// Get describes one session. The error wraps ErrNotFound if there is none.
func (m *Manager) Get(ctx context.Context, id string) (*wire.Session, error) {
	r, err := m.load(id)
	if err != nil {
		return nil, err
	}
	s := m.describe(ctx, r)
	o := m.Outcome(id)
	s.CutOffReason, s.HasSurvivors = o.CutOffCause, o.HasUnkillableProcesses && s.State == wire.SessionRunning
	s.OwnedByCaller = belongsTo(s, m.callingUserName(ctx))
	isNews := isEndedState(s.State) && s.CutOffReason != wire.OrderKilled // a killed session is no news to its user
	s.EndedUnread = r.HostMarksRead && isNews && m.isUnread(id)
	return s, nil
}

func isEndedState(state string) bool {
	return state == wire.SessionExited || state == wire.SessionGone
}

func (m *Manager) describe(ctx context.Context, r *record) *wire.Session {
	dir := m.dirOf(r.ID)
	s := &wire.Session{Schema: wire.SchemaSession, ID: r.ID, Machine: m.MachineID(), Hostname: m.Hostname, Workspace: r.Workspace,
		StartedBy: r.StartedBy, OrderID: r.OrderID, Argv0: r.Argv0, Argv: r.Argv, ArgvCut: r.ArgvCut,
		StartedAt: r.StartedAt, PTY: r.PTY, State: wire.SessionRunning}
	s.Name = r.Name
	s.HangUpOnDisconnect = r.HangUpOnDisconnect
	if r.Relay != nil {
		s.RelayPerson = r.Relay.Person
	}

	if applyExitRecord(s, dir) {
		return s
	}

	s.UptimeS = time.Since(r.StartedAt.Time).Seconds()
	starting := m.isStarting(r.ID)
	state := stateOf(dir)
	if state == shim.StateAlive {
		if info, err := m.queryInfo(ctx, r); err == nil {
			applyInfo(s, info)
			return s
		}
	}

	if applyExitRecord(s, dir) { // the session host may have finished since the first read
		return s
	}

	switch {
	case state == shim.StateAlive: // the session host did not respond, so the session still counts as running
	case starting:
		s.State = wire.SessionStarting
	case state == shim.StateGone:
		s.State, s.UptimeS = wire.SessionGone, 0
	default:
		s.State = wire.SessionUnclear
	}

	return s
}

// applyExitRecord marks s as exited if dir contains an exit record. It reports whether it found one.
func applyExitRecord(s *wire.Session, dir string) bool {
	e, err := shim.ReadExit(dir)
	if err != nil {
		return false
	}
	s.State, s.Exit, s.LostBytes = wire.SessionExited, &e.SessionExit, e.LostBytes
	s.UptimeS = e.At.Sub(s.StartedAt.Time).Seconds()
	return true
}

// applyInfo adds a session host's answer to a running session. An exited session always has an exit code, so a session
// with an older host counts as running until its exit record is written.
func applyInfo(s *wire.Session, info *frame.InfoAnswer) {
	s.PID = info.PID
	s.AttachedClients = info.Clients
	s.LostBytes = info.LostBytes
	s.SessionStatus = info.SessionStatus
	if info.Exit != nil {
		s.State = wire.SessionExited
		s.Exit = info.Exit
	}
}

// RunningCount returns the number of sessions whose session host is or may be alive. It leaves out relays, and
// sessions that only deliver the rest of their output.
func (m *Manager) RunningCount() int { return m.countRunning(nil) }

// countRunning is like the RunningCount method, but skips the IDs in `starting`. Once a session host has exited, its
// session is not examined again, so old sessions do not slow down the count.
func (m *Manager) countRunning(starting map[string]bool) int {
	m.mu.Lock()
	m.loadPreexisting()
	ids := slices.Collect(maps.Keys(m.maybeAliveIDs))
	m.mu.Unlock()

	n := 0
	for _, id := range ids {
		switch {
		case starting[id]:
		case stateOf(m.dirOf(id)) != shim.StateGone:
			if !shim.HasMarker(m.dirOf(id), shim.DeliveringFile) {
				n++
			}
		default:
			m.mu.Lock()
			if !m.startingIDs[id] {
				delete(m.maybeAliveIDs, id)
			}
			m.mu.Unlock()
		}
	}

	return n
}

// loadPreexisting adds the sessions from before agentd started to m.maybeAliveIDs. If listing them fails, the next call
// tries again. The caller holds the mutex.
func (m *Manager) loadPreexisting() {
	if m.maybeAliveIDs == nil {
		m.maybeAliveIDs = map[string]struct{}{}
	}
	if m.preexistingLoaded {
		return
	}

	ids, err := m.ids()
	m.preexistingLoaded = err == nil
	for _, id := range ids {
		m.maybeAliveIDs[id] = struct{}{}
		m.restoreExclusiveOrRelay(id)
	}
}

// closedChan returns a channel that is closed when the Manager shuts down.
func (m *Manager) closedChan() chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed == nil {
		m.closed = make(chan struct{})
	}
	return m.closed
}

// Close disconnects from the session hosts and waits for the Manager's goroutines. Running sessions continue.
// The caller must not start a session after Close.
func (m *Manager) Close() {
	close(m.closedChan())
	m.hosts.close()
	m.background.Wait()
}
