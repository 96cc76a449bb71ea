package replica

import (
	"context"
	"slices"

	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/store"
)

// Election elects one replica as the leader for a task, such as sending notifications. The replica stays leader
// until it shuts down or stops reporting. It may be replaced without noticing, so it calls TryLead before each
// step of the task. An Election is not safe for concurrent use.
type Election struct {
	Instance *Instance
	TaskName string

	lastLedTerm int64 // the latest term in which this replica was the leader
}

type leaderRecord struct {
	Process string `json:"process"`
	Term    int64  `json:"term"`
}

// TryLead makes this replica the leader if there is no live leader. It returns the term, a number that grows
// with each change of leader. It returns 0 if another replica leads or the leader is unknown.
func (e *Election) TryLead(ctx context.Context) (term int64) {
	me := e.Instance.ReplicaStatuses()[0]
	if me.State != admin.ReplicaServing {
		return 0
	}

	h, err := Update(ctx, e.Instance.Shared, "duty/"+e.TaskName, func(h *leaderRecord) bool {
		if h.Process == processID(me) || e.isProcessAlive(ctx, h.Process) {
			return false
		}
		h.Process, h.Term = processID(me), max(h.Term, e.lastLedTerm)+1
		return true
	})
	if err != nil || h.Process != processID(me) {
		return 0
	}

	e.lastLedTerm = h.Term
	return h.Term
}

// isProcessAlive reports whether the replica process "holder" may still be running. It reloads the status reports first,
// because a recently started process is missing from the cached ones.
func (e *Election) isProcessAlive(ctx context.Context, holder string) bool {
	reports, _, err := e.Instance.readReports(ctx)
	if err != nil {
		return true
	}
	return slices.ContainsFunc(reports, func(r admin.Replica) bool { return processID(r) == holder && r.State == admin.ReplicaServing })
}

// LoadState returns the progress that a leader last saved, or nil.
func (e *Election) LoadState(ctx context.Context) ([]byte, error) {
	r, err := e.Instance.Shared.read(ctx, "notes/"+e.TaskName)
	return r.Value, err
}

// SaveState stores the progress of the task. It fails unless this replica is still the leader in the given term.
func (e *Election) SaveState(ctx context.Context, term int64, notes []byte) error {
	r, err := e.Instance.Shared.read(ctx, "notes/"+e.TaskName)
	if err != nil {
		return err
	}
	if e.TryLead(ctx) != term {
		return store.ErrChanged
	}
	r.Value = notes
	return e.Instance.Shared.write(ctx, r)
}
