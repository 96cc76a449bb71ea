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
	// recordRetention is how long the depot keeps a record after its orders expire. It covers the 30 days for which the
	// plane keeps a finished order, plus a day for an order that starts just before it expires.
	recordRetention = 31 * 24 * time.Hour
	// recordStoreTimeout is how long a submission waits for the depot to take its records.
	recordStoreTimeout = time.Minute
)

// recordDraft is a job's team record while it is being signed and uploaded.
type recordDraft struct {
	job       *Job
	name      string
	expiresAt time.Time
	signed    signedText
	stored    bool
}

// extraFileLifetime returns how much longer than usual the depot must keep the files that a team's batch uploads. A
// colleague has no other copy of them, so they should stay for as long as the batch can be retried, which is
// recordRetention after its orders expire. The result is smaller if the reservation would otherwise exceed
// depot.MaxReservationLifetime.
func (p *Plan) extraFileLifetime(expires time.Time) time.Duration {
	uploads := slices.ContainsFunc(p.request.Jobs, func(j Job) bool { return len(j.Work.Files) > 0 && j.ReuseFiles == nil })
	if !uploads || !p.client.Plane.Team().Mode().HasChain() {
		return 0
	}
	const maxClockSkew = 2 * time.Hour
	return min(recordRetention, depot.MaxReservationLifetime-maxClockSkew-time.Until(expires)) - outputLifetime
}

// draftTeamRecords prepares an unsigned team record for each job whose orders use the depot. It does nothing unless the
// team has a chain.
func (p *Plan) draftTeamRecords(now time.Time) error {
	team := p.client.Plane.Team()
	if !team.Mode().HasChain() {
		return nil
	}

	for i := range p.request.Jobs {
		job := &p.request.Jobs[i]
		first := slices.IndexFunc(p.Pending, func(po *PendingOrder) bool { return po.job == job && po.order != nil && po.order.Depot != nil })
		if first < 0 {
			continue
		}

		m, err := p.teamRecordOf(job, p.Pending[first].order, now)
		if err != nil {
			return err
		}

		d := &recordDraft{job: job, name: recordDir(team, m.Batch) + strings.ToLower(rand.Text()), expiresAt: m.ExpiresAt.Add(recordRetention)}
		if m.Upload != nil {
			d.name += uploadSuffix
		}

		if d.signed.text, err = json.Marshal(m); err != nil {
			return err
		}
		p.recordDrafts = append(p.recordDrafts, d)
	}

	return nil
}

func (p *Plan) teamRecordOf(job *Job, sample *wire.Order, now time.Time) (*teamRecord, error) {
	m := &teamRecord{Schema: schemaRecord, Team: string(p.client.Plane.Team().Chain.Identity), ExpiresAt: sample.ExpiresAt.Time, Upload: job.sharedUpload}
	m.Submission = Submission{Batch: p.request.Batch, At: now, FirstOrder: job.FirstOrderID, Order: sample.ID, Filter: job.Filter, Work: job.Work}
	if p.client.Plane.Team().Mode().IsUpgraded() {
		m.Author = sample.AuthorFingerprint()
	}

	job.Values.addDigests(&m.Submission)
	for _, sent := range p.uploads {
		if sent.job == job {
			m.Upload = &sharedUpload{Files: *sent.Files, Until: sent.Until, Slot: sent.Slot, Token: sent.Token}
		}
	}

	for _, po := range p.Pending {
		if po.job != job {
			continue
		}

		selected := selectedMachine{MachineSortKey: wire.MachineSortKey{Name: po.Name, ID: po.ID}}
		if po.order != nil {
			ticket, err := po.audienceKey.ResultTicket(po.order, nil)
			if err != nil {
				return nil, err
			}
			selected.Digest = ticket.ContentDigest
		}

		m.Selected = append(m.Selected, selected)
	}

	return m, nil
}

func (c *Client) shelf() depot.Shelf { return c.Depot.Shelf(string(c.Plane.Team().Chain.Identity)) }

// storeTeamRecords uploads the signed records. It only prints a message on failure, because the orders work without
// them.
func (p *Plan) storeTeamRecords(ctx context.Context) {
	c := p.client
	if c.lacksMemberList {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, recordStoreTimeout)
	defer cancel()

	for _, d := range p.recordDrafts {
		file, err := sealRecord(c.outputReaders(), d.signed)
		if err == nil {
			err = c.shelf().Put(ctx, c.reservation, d.name, file, d.expiresAt)
		}
		if err != nil {
			printFault(c.Progress, "your team cannot see or retry this batch's command", err)
			return
		}
		d.stored = true
	}
}

// deleteUnusedTeamRecords deletes the uploaded records that describe no order, because the plane refused the orders or
// already had them from an earlier submission.
func (p *Plan) deleteUnusedTeamRecords(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveTimeout)
	defer cancel()
	for _, d := range p.recordDrafts {
		used := slices.ContainsFunc(p.Pending, func(po *PendingOrder) bool {
			return po.job == d.job && po.order != nil && (po.responseLost || po.Order.ExpiresAt.Equal(po.order.ExpiresAt.Time))
		})
		if d.stored && !used {
			p.client.shelf().Delete(ctx, p.client.reservation, d.name) // on an error, the record stays until it expires
		}
	}
}
