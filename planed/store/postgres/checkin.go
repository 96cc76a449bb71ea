package postgres

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// hotUpdate holds the arguments of a call to kvstore.Backend.UpdateHot.
type hotUpdate struct {
	queuedLazyWrite
	apply func(*kvstore.Hot) kvstore.LazyWrite
}

// UpdateHot ignores ctx, because f must not run after UpdateHot has returned. The wait is still bounded, because the
// worker's database calls have timeouts.
func (b backend) UpdateHot(_ context.Context, id string, at time.Time, f func(*kvstore.Hot) kvstore.LazyWrite) error {
	if !wire.IsMachineID(id) {
		f(new(kvstore.Hot))
		return nil
	}
	return b.hotUpdates.submitAndWait(context.Background(), &hotUpdate{queuedLazyWrite{machineID: id, at: at}, f})
}

// CheckIn authenticates and records a check-in.
func (s *Store) CheckIn(ctx context.Context, c store.CheckIn) (out store.CheckInResult, err error) {
	var done bool
	var refusal error
	err = backend{s}.UpdateHot(ctx, c.Machine, c.At, func(h *kvstore.Hot) (lazy kvstore.LazyWrite) {
		if out, lazy, done, refusal = h.TryFastCheckIn(&c); !done {
			// Record the time of the check-in here rather than in ApplyFullCheckIn. Writing it there would lock a row that other
			// check-ins need until ApplyFullCheckIn commits, and that commit can wait a long time for a standby server.
			lazy.UpdatesLastCheckIn = !h.CheckInSequence.ObserveLate(c.Header.AgentRunID, c.Header.Seq)
		}
		return lazy
	})
	if err != nil {
		return out, err
	}
	if done {
		return out, refusal
	}

	return s.ApplyFullCheckIn(ctx, c, out)
}

// KnowsCredential implements store.Machines. If the database fails, KnowsCredential returns true, so that nobody is refused
// wrongly.
func (s *Store) KnowsCredential(id string, by machine.PresentedCredential) (known bool) {
	err := backend{s}.UpdateHot(context.Background(), id, time.Time{}, func(h *kvstore.Hot) kvstore.LazyWrite {
		known = by.Validity(&h.Credential) != machinecred.Unknown
		return kvstore.LazyWrite{}
	})
	return known || err != nil
}

// runHotUpdates runs a batch of queued UpdateHot calls. It retries a call if another replica wrote the same row
// concurrently.
func (s *Store) runHotUpdates(ctx context.Context, group []*job[*hotUpdate]) error {
	slices.SortStableFunc(group, func(a, b *job[*hotUpdate]) int { return strings.Compare(a.payload.machineID, b.payload.machineID) })
	for n := 0; n < maxAttempts && len(group) > 0; n++ {
		var lost map[string]bool
		err := s.runTx(ctx, checkInMode, func(t *tx) (err error) {
			lost, err = t.applyHotUpdates(group)
			return err
		})

		s.status.recordAttempt(&s.status.hotUpdateResult, err)
		if err != nil {
			return err
		}

		var again []*job[*hotUpdate]
		for _, j := range group {
			if j.err = nil; lost[j.payload.machineID] {
				j.err, again = store.ErrBusy, append(again, j)
			} else {
				s.retiringUses.addFromLazyWrites([]queuedLazyWrite{j.payload.queuedLazyWrite})
			}
		}

		group = again
	}

	return nil
}

// hotRow holds one machine's state while tx.applyHotUpdates runs.
type hotRow struct {
	kvstore.Hot
	seenRevision, heardAtMicros int64
	storedPulse                 []byte // the value read from the database; nil for an unknown machine
	heardChanged                bool   // the time of the last check-in has changed
}

// disableSeqScan disables sequential scans. The server would otherwise choose one while the tables are small, and keep
// using the cached plan after they have grown.
const disableSeqScan = `SELECT set_config('enable_seqscan', 'off', true)`

// applyHotUpdates runs a group of updates, which must be sorted by machine ID, and writes the rows that changed. It returns
// the IDs of the machines whose results must be discarded because of a conflict or a damaged row.
func (t *tx) applyHotUpdates(group []*job[*hotUpdate]) (lost map[string]bool, err error) {
	ids := make([][]byte, 0, len(group))
	for i, j := range group {
		if i == 0 || j.payload.machineID != group[i-1].payload.machineID {
			ids = append(ids, []byte(j.payload.machineID))
		}
	}

	rows, lost := make([]hotRow, len(ids)), map[string]bool{}
	var n int64
	var read hotRow
	var summary pgtype.DriverBytes
	t.queueExec(disableSeqScan)

	err = t.query(`SELECT q.n, m.summary, m.announce, s.turn, s.heard, s.pulse FROM unnest($1::bytea[]) WITH ORDINALITY AS q (id, n),
		LATERAL (SELECT summary, announce FROM machine WHERE id = q.id LIMIT 1) m,
		LATERAL (SELECT turn, heard, pulse FROM seen WHERE id = q.id LIMIT 1) s`,
		args{ids}, args{&n, &summary, &read.QueueSummary.AnnounceAtCheckIn, &read.seenRevision, &read.heardAtMicros, &read.storedPulse}, func() error {
			if read.Unpack(summary, read.storedPulse) == nil {
				rows[n-1] = read
			} else {
				lost[string(ids[n-1])] = true // a damaged row must not stop the others
			}
			return nil
		})
	if err != nil {
		return nil, err
	}

	i := 0
	for _, j := range group {
		v := j.payload
		if v.machineID != string(ids[i]) {
			i++
		}
		if v.lazy = v.apply(&rows[i].Hot); v.lazy.UpdatesLastCheckIn {
			rows[i].heardAtMicros, rows[i].heardChanged = unixMicros(v.at), true
		}
	}

	return lost, t.writeChangedHotRows(ids, rows, lost)
}

// writeChangedHotRows writes the changed rows to the "seen" table. If another replica has written a row in the meantime,
// writeChangedHotRows skips that row and adds its ID to the "lost" set.
func (t *tx) writeChangedHotRows(ids [][]byte, rows []hotRow, lost map[string]bool) error {
	var changed, pulses [][]byte
	var turns, times []int64
	for i := range rows {
		r := &rows[i]
		if r.storedPulse == nil {
			continue
		}
		if pulse := r.PackPulse(); r.heardChanged || !bytes.Equal(pulse, r.storedPulse) {
			changed, pulses, turns, times = append(changed, ids[i]), append(pulses, pulse), append(turns, r.seenRevision), append(times, r.heardAtMicros)
			lost[string(ids[i])] = true
		}
	}

	if len(changed) == 0 {
		return nil
	}

	t.queueTimeouts()
	t.queueExec(disableSeqScan + `, set_config('synchronous_commit', 'off', true)`) // losing these writes in a crash is acceptable
	var id pgtype.DriverBytes

	return t.query(`UPDATE seen SET turn = seen.turn + 1, heard = q.heard, pulse = q.pulse
		FROM unnest($1::bytea[], $2::bigint[], $3::bigint[], $4::bytea[]) AS q (id, turn, heard, pulse)
		WHERE seen.id = q.id AND seen.turn = q.turn RETURNING seen.id`, args{changed, turns, times, pulses}, args{&id}, func() error {
		delete(lost, string(id))
		return nil
	})
}
