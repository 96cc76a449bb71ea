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
	job        *Job
	objectName string
	expiresAt  time.Time
	signed     signedText
	uploaded   bool
}

// extraTeamUploadLifetime returns how much longer than usual the depot must keep the files that a team's batch uploads. A
// colleague has no other copy of them, so they should stay for as long as the batch can be retried, which is
// recordRetention after its orders expire. The result is smaller if the reservation would otherwise exceed
// depot.MaxReservationLifetime.
func (p *Plan) extraTeamUploadLifetime(expires time.Time) time.Duration {
	uploads := slices.ContainsFunc(p.request.Jobs, func(j Job) bool { return len(j.Work.Files) > 0 && j.ReuseFiles == nil })
	if !uploads || !p.client.Plane.Team().Mode().HasChain() {
		return 0
	}
	const maxClockSkew = 2 * time.Hour
	return min(recordRetention, depot.MaxReservationLifetime-maxClockSkew-time.Until(expires)) - OutputLifetime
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
		first := slices.IndexFunc(p.Pending, func(po *PendingOrder) bool {
			return po.job == job && po.plaintextOrder != nil && po.plaintextOrder.Depot != nil
		})
		if first < 0 {
			continue
		}

		m, err := p.buildTeamRecord(job, p.Pending[first].plaintextOrder, now)
		if err != nil {
			return err
		}

		d := &recordDraft{job: job, objectName: teamRecordShelfDir(team, m.BatchID) + strings.ToLower(rand.Text()), expiresAt: m.ExpiresAt.Add(recordRetention)}
		if m.Upload != nil {
			d.objectName += uploadSuffix
		}

		if d.signed.text, err = json.Marshal(m); err != nil {
			return err
		}
		p.teamRecordDrafts = append(p.teamRecordDrafts, d)
	}

	return nil
}

func (p *Plan) buildTeamRecord(job *Job, sample *wire.Order, now time.Time) (*teamRecord, error) {
	m := &teamRecord{Schema: schemaRecord, Team: string(p.client.Plane.Team().Chain.IdentityDigest),
		ExpiresAt: sample.ExpiresAt.Time, Upload: job.reusedTeamUpload}
	m.Submission = Submission{BatchID: p.request.BatchID, SubmittedAt: now, FirstRoundOrderID: job.FirstRoundOrderID,
		OrderID: sample.ID, Filter: job.Filter, Work: job.Work}
	if p.client.Plane.Team().Mode().IsUpgraded() {
		m.AuthorFingerprint = sample.AuthorFingerprint()
	}

	job.SecretInputs.storeDigestsIn(&m.Submission)
	for _, sent := range p.uploads {
		if sent.job == job {
			m.Upload = &sharedUpload{Files: *sent.Files, URLsValidUntil: sent.URLsValidUntil, Slot: sent.Slot, DeleteToken: sent.DeleteToken}
		}
	}

	for _, po := range p.Pending {
		if po.job != job {
			continue
		}

		selected := selectedMachine{Name: po.Name, ID: po.ID}
		if po.plaintextOrder != nil {
			ticket, err := po.audienceKey.ResultTicket(po.plaintextOrder, nil)
			if err != nil {
				return nil, err
			}
			selected.OrderDigest = ticket.ContentDigest
		}

		m.SelectedMachines = append(m.SelectedMachines, selected)
	}

	return m, nil
}

func (c *Client) teamShelf() depot.Shelf {
	return c.Depot.Shelf(string(c.Plane.Team().Chain.IdentityDigest))
}

// storeTeamRecords uploads the signed records. It only prints a message on failure, because the orders work without
// them.
func (p *Plan) storeTeamRecords(ctx context.Context) {
	c := p.client
	if c.memberListOutdated {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, recordStoreTimeout)
	defer cancel()

	for _, d := range p.teamRecordDrafts {
		file, err := sealRecord(c.outputRecipientKeys(), d.signed)
		if err == nil {
			err = c.teamShelf().Put(ctx, c.reservation, d.objectName, file, d.expiresAt)
		}
		if err != nil {
			printDepotError(c.Progress, "your team cannot see or retry this batch's command", err)
			return
		}
		d.uploaded = true
	}
}

// deleteUnusedTeamRecords deletes the uploaded records that describe no order, because the plane refused the orders or
// already had them from an earlier submission.
func (p *Plan) deleteUnusedTeamRecords(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveTimeout)
	defer cancel()
	for _, d := range p.teamRecordDrafts {
		used := slices.ContainsFunc(p.Pending, func(po *PendingOrder) bool {
			if po.job != d.job || po.plaintextOrder == nil {
				return false
			}
			return po.responseLost || po.PlaneRecord.ExpiresAt.Equal(po.plaintextOrder.ExpiresAt.Time)
		})
		if d.uploaded && !used {
			p.client.teamShelf().Delete(ctx, p.client.reservation, d.objectName) // on an error, the record stays until it expires
		}
	}
}
