package replica

import (
	"context"
	"slices"

	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/store"
)

// Duty is work that one replica does for all. A replica keeps the duty until it stops or falls silent. It
// may not notice the loss at once, so it calls Hold before each step. Only one goroutine may use a Duty.
type Duty struct {
	Member *Member
	Name   string

	term int64 // in which this replica last held the duty
}

type holder struct {
	Process string `json:"process"`
	Term    int64  `json:"term"`
}

// Hold takes the duty if it is free. It returns 0 if this replica does not have the duty, or cannot
// tell. Otherwise, the result changes whenever another replica had the duty in between.
func (d *Duty) Hold(ctx context.Context) (term int64) {
	me := d.Member.Replicas()[0]
	if me.State != admin.ReplicaServing {
		return 0
	}
	h, err := Update(ctx, d.Member.Board, "duty/"+d.Name, func(h *holder) bool {
		if h.Process == process(me) || d.alive(ctx, h.Process) {
			return false
		}
		h.Process, h.Term = process(me), max(h.Term, d.term)+1
		return true
	})
	if err != nil || h.Process != process(me) {
		return 0
	}
	d.term = h.Term
	return h.Term
}

// alive reports whether a process may still serve. It reads the reports again, because the process can
// be newer than the last round.
func (d *Duty) alive(ctx context.Context, holder string) bool {
	reports, _, err := d.Member.reports(ctx)
	return err != nil || slices.ContainsFunc(reports, func(r admin.Replica) bool { return process(r) == holder && r.State == admin.ReplicaServing })
}

// Load returns the notes that the holders of the duty have saved, or nil.
func (d *Duty) Load(ctx context.Context) ([]byte, error) {
	r, err := d.Member.Board.read(ctx, "notes/"+d.Name)
	return r.Value, err
}

// Save replaces the notes, if this replica has held the duty without a break since the given term.
func (d *Duty) Save(ctx context.Context, term int64, notes []byte) error {
	r, err := d.Member.Board.read(ctx, "notes/"+d.Name)
	if err != nil {
		return err
	}
	if d.Hold(ctx) != term {
		return store.ErrChanged
	}
	r.Value = notes
	return d.Member.Board.write(ctx, r)
}
