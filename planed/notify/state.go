package notify

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// state is the content of Config.StateFile.
type state struct {
	ReportedByMachine map[string]problem `json:"reported"` // by machine ID
	LastAuditSeq      uint64             `json:"audit"`    // the last audit entry that was read
	UnreportedOrders  []endedOrder       `json:"orders"`
	// An older planed ignores the following fields.
	Outbox                []queuedEvent `json:"outbox,omitempty"`
	WarnedExpiries        []wire.Expiry `json:"warned,omitempty"` // the expiries that were put into Outbox and still apply
	ReportedPausedBatches []string      `json:"paused,omitempty"` // the same for paused batches, as SUBMITTER/ID
	// ReportedProblems has the summaries of the other reported problems, by KIND/SUBJECT.
	ReportedProblems map[string]string `json:"problems,omitempty"`
	// ReportedChecks has the failing checks of the machines that were reported as unhealthy, by machine ID.
	ReportedChecks map[string]reportedChecks `json:"checks,omitempty"`
	// ReportedNames has the names under which the conditions in ReportedByMachine were reported, by condition.nameKey.
	ReportedNames map[string]string `json:"names,omitempty"`
	// ReportedSessions has the reported counts, by machine ID.
	ReportedSessions map[string]wire.SessionCounts `json:"sessions,omitempty"`
	// ReportedSessionNotices has the reported wire.FactSessionNotices of the same machines.
	ReportedSessionNotices map[string]uint64 `json:"session_notices,omitempty"`
}

// maxStateBytes is the maximum size of the state file, in bytes. A million absent machines need about 100 MB.
const maxStateBytes = 512 << 20

// tryLeadAndLoad reports whether this replica sends the notifications. If the replica has just become the leader,
// tryLeadAndLoad first loads the previous leader's state.
func (n *Notifier) tryLeadAndLoad(ctx context.Context) bool {
	if n.Election == nil {
		return true
	}

	term := n.Election.TryLead(ctx)
	if term != 0 && term != n.leaderTerm {
		if n.leaderTerm = term; n.loadState(ctx) != nil {
			n.leaderTerm = 0
			return false
		}
		n.Log.Info("this replica is now responsible for sending notifications")
	}

	if term == 0 {
		n.lastSendErr.Store(nil) // only the leader can clear it by sending
	}
	if term != 0 {
		n.databaseOutage.lastWasLeaderAt = time.Now()
	}

	return term != 0
}

// loadState reads the saved state. A replica tries the database first, and then Config.StateFile. Without a usable
// state, the Notifier reports all current conditions, but skips orders that have already ended.
func (n *Notifier) loadState(ctx context.Context) error {
	var b []byte
	last, err := n.Store.AuditHead(ctx)
	if err == nil && n.Election != nil {
		b, err = n.Election.LoadState(ctx)
	}
	if err != nil {
		return err
	}

	n.stuckPolledAt = time.Time{}
	n.state = state{}
	n.unreportedConditions = map[condition]*pendingEvent{}
	n.stateDirty = n.Election != nil && b == nil
	if b == nil {
		b, err = durable.ReadPrivate(n.StateFile, maxStateBytes)
	}
	if err == nil {
		err = json.Unmarshal(b, &n.state)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			n.Log.Warn("cannot read which notifications were sent; some will be sent again", "file", n.StateFile, "error", err.Error())
		}
		n.state, n.stateDirty = state{LastAuditSeq: last.Seq}, true
	}

	if n.state.ReportedByMachine == nil {
		n.state.ReportedByMachine = map[string]problem{}
	}
	if n.state.ReportedNames == nil {
		n.state.ReportedNames = map[string]string{}
	}
	if n.state.ReportedChecks == nil {
		n.state.ReportedChecks = map[string]reportedChecks{}
	}
	if n.state.ReportedSessions == nil {
		n.state.ReportedSessions = map[string]wire.SessionCounts{}
	}

	if n.state.ReportedSessionNotices == nil {
		n.state.ReportedSessionNotices = map[string]uint64{}
	}

	n.sessionEventByMachine = map[string]*pendingEvent{}
	if n.state.ReportedProblems == nil {
		n.state.ReportedProblems = map[string]string{}
	}

	n.state.LastAuditSeq = min(n.state.LastAuditSeq, last.Seq) // a restore shortens the audit log
	n.saveState()
	return nil
}

// saveState stores the state if it has changed. After a failure, the next round tries again.
func (n *Notifier) saveState() {
	if !n.stateDirty {
		return
	}

	b, err := json.Marshal(n.state)
	if err == nil && n.Election != nil {
		if err = n.Election.SaveState(context.Background(), n.leaderTerm, b); err == nil { // must also work during shutdown
			os.Remove(n.StateFile) // the local file is now stale, and would cause duplicate notifications after a restore
		}
	} else if err == nil {
		err = durable.WriteFile(n.StateFile, b, 0o600)
	}

	if n.stateDirty = err != nil; n.stateDirty {
		n.Log.Warn("cannot record which notifications were sent", "error", err.Error())
	}
}
