package batch

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// rememberedFor is how long a memo outlasts its orders' expiry time. The plane keeps an order for 30 days after its
	// end, and an order that has started in time can end later.
	rememberedFor = 31 * 24 * time.Hour
	// rememberWithin is how long a submission waits for the depot to take its memos.
	rememberWithin = time.Minute
)

// draft is the memo of one job on its way to the shelf.
type draft struct {
	job    *Job
	name   string
	until  time.Time
	signed signed
	stored bool
}

// keepsFiles returns how much longer than usual the room of a plan lasts, so that a colleague can retry with its files for
// as long as the plane keeps the batch.
func (p *Plan) keepsFiles(expires time.Time) time.Duration {
	uploads := slices.ContainsFunc(p.request.Jobs, func(j Job) bool { return len(j.Work.Files) > 0 && j.KeptFiles == nil })
	if !uploads || !p.by.Plane.Team().Chained() {
		return 0
	}
	const clocksDiffer = 2 * time.Hour
	return min(rememberedFor, depot.MaxRoomLife-clocksDiffer-time.Until(expires)) - outputLife
}

// draftMemos writes the memo of each job that has room in the depot of a team with a chain.
func (p *Plan) draftMemos(now time.Time) error {
	team := p.by.Plane.Team()
	if !team.Chained() {
		return nil
	}
	for i := range p.request.Jobs {
		job := &p.request.Jobs[i]
		first := slices.IndexFunc(p.Entries, func(e *Entry) bool { return e.job == job && e.order != nil && e.order.Depot != nil })
		if first < 0 {
			continue
		}
		m, err := p.memoOf(job, p.Entries[first].order, now)
		if err != nil {
			return err
		}
		d := &draft{job: job, name: memoDir(team, m.Batch) + strings.ToLower(rand.Text()), until: m.ExpiresAt.Add(rememberedFor)}
		if m.Upload != nil {
			d.name += withUpload
		}
		if d.signed.text, err = json.Marshal(m); err != nil {
			return err
		}
		p.drafts = append(p.drafts, d)
	}
	return nil
}

func (p *Plan) memoOf(job *Job, sample *wire.Order, now time.Time) (*memo, error) {
	m := &memo{Schema: schemaMemo, Team: string(p.by.Plane.Team().Chain.Identity), ExpiresAt: sample.ExpiresAt.Time, Upload: job.shared}
	m.Submission = Submission{Batch: p.request.Batch, At: now, FirstOrder: job.FirstOrder, Order: sample.ID, Filter: job.Filter, Work: job.Work}
	job.Values.describe(&m.Submission)
	for _, sent := range p.shipments {
		if sent.job == job {
			m.Upload = &sharedUpload{Files: *sent.Files, Until: sent.Until, Slot: sent.Slot, Token: sent.Token}
		}
	}
	for _, e := range p.Entries {
		if e.job != job {
			continue
		}
		selected := memoMachine{MachinePlace: wire.MachinePlace{Name: e.Name, ID: e.ID}}
		if e.order != nil {
			ticket, err := e.address.Ticket(e.order, nil)
			if err != nil {
				return nil, err
			}
			selected.Digest = ticket.Digest
		}
		m.Selected = append(m.Selected, selected)
	}
	return m, nil
}

func (s *Submitter) shelf() depot.Shelf { return s.Depot.Shelf(string(s.Plane.Team().Chain.Identity)) }

// remember stores the memos. The orders work without them, so a failure is only a note.
func (p *Plan) remember(ctx context.Context) {
	s := p.by
	ctx, cancel := context.WithTimeout(ctx, rememberWithin)
	defer cancel()
	for _, d := range p.drafts {
		file, err := sealMemo(s.readers(), d.signed)
		if err == nil {
			err = s.shelf().Put(ctx, s.room, d.name, file, d.until)
		}
		if err != nil {
			noteFault(s.Call, "your team cannot see or retry the command of this batch", err)
			return
		}
		d.stored = true
	}
}

// forgetUnused removes the memos that speak for no order, because the plane has refused the orders or had them already.
func (p *Plan) forgetUnused(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
	defer cancel()
	for _, d := range p.drafts {
		used := slices.ContainsFunc(p.Entries, func(e *Entry) bool {
			return e.job == d.job && e.order != nil && (e.lost || e.Order.ExpiresAt.Equal(e.order.ExpiresAt.Time))
		})
		if d.stored && !used {
			p.by.shelf().Delete(ctx, p.by.room, d.name) // otherwise it expires
		}
	}
}
