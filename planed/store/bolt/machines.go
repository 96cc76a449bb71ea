package bolt

import (
	"bytes"
	"context"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// CheckIn authenticates and records a check-in.
func (s *Store) CheckIn(ctx context.Context, c store.CheckIn) (store.CheckInResult, error) {
	out, done, err := s.tryCheckInFastPath(&c)
	if done {
		return out, err
	}
	return s.ApplyFullCheckIn(ctx, c, out)
}

// tryCheckInFastPath is the fast path for check-ins that do not modify the machine's row. It bypasses UpdateHot to avoid
// allocating.
func (s *Store) tryCheckInFastPath(c *store.CheckIn) (store.CheckInResult, bool, error) {
	sh, h := s.lockHotRow(c.Machine)
	defer sh.mu.Unlock()
	if h == nil {
		return store.CheckInResult{Validity: c.Presented.Validity(&machinecred.UnknownRow)}, true, nil
	}
	out, lazy, done, err := h.TryFastCheckIn(c)
	s.applyLazyWrite(h.slot, lazy, c.At)
	return out, done, err
}

// applyLazyWrite records, in memory, when the machine checked in and whether it used a value that is being rotated out.
func (s *Store) applyLazyWrite(index uint32, lazy kvstore.LazyWrite, at time.Time) {
	if lazy.UpdatesLastCheckIn {
		s.setLastCheckIn(index, at)
	}
	for i, used := range lazy.UsedRetiringSetting {
		if used {
			s.retiringUses[i].recordUse(index, at)
		}
	}
}

// KnowsCredential implements store.Machines. It takes the same time for known and unknown
// machines.
func (s *Store) KnowsCredential(id string, by machine.PresentedCredential) bool {
	sh, h := s.lockHotRow(id)
	defer sh.mu.Unlock()
	row := &machinecred.UnknownRow
	if h != nil {
		row = &h.Credential
	}
	return by.Validity(row) != machinecred.Unknown
}

// fillFromMemory fills in the fields of r that are kept in memory instead of in the stored record.
func (s *Store) fillFromMemory(r *machine.Row, index uint32) {
	r.LastCheckIn = s.lastCheckIn(index)
	r.RetiringGateUses = s.retiringUses[0].usesForSlot(index)
	r.RetiringURLUses = s.retiringUses[1].usesForSlot(index)
	r.RetiringTrustUses = s.retiringUses[2].usesForSlot(index)
	sh, h := s.lockHotRow(r.ID)
	defer sh.mu.Unlock()
	if h != nil {
		h.FillUnstoredFields(r)
	}
}

// Machine implements kvstore.Reader.
func (t *tx) Machine(id string) (*machine.Row, error) {
	v := t.Bucket(bucketMachine).Get([]byte(id))
	if v == nil {
		return nil, store.ErrNotFound
	}
	r, index, err := kvstore.DecodeMachine(id, v)
	if err == nil {
		t.lastReadRowSlot = index
		t.s.fillFromMemory(r, index)
	}
	return r, err
}

// Machines implements kvstore.Reader.
func (t *tx) Machines(ids []string) (map[string]*machine.Row, error) {
	rows := map[string]*machine.Row{}
	for _, id := range ids {
		v := t.Bucket(bucketMachine).Get([]byte(id))
		if v == nil {
			continue
		}
		r, index, err := kvstore.DecodeMachine(id, v)
		if err != nil {
			return nil, err
		}
		t.s.fillFromMemory(r, index)
		rows[id] = r
	}

	return rows, nil
}

// PutMachine implements kvstore.Tx.
func (t *tx) PutMachine(r *machine.Row) {
	index := t.lastReadRowSlot
	t.putRow(r, index)
	t.afterCommit = append(t.afterCommit, func() { t.s.cacheRow(r, index) })
}

func (t *tx) putRow(r *machine.Row, index uint32) {
	t.put(bucketMachine, []byte(r.ID), kvstore.EncodeMachine(r, index))
	if t.writtenRows == nil {
		t.writtenRows = map[string]*machine.Row{}
	}
	t.writtenRows[r.ID] = r
}

// MachinesNamed implements kvstore.Tx.
func (t *tx) MachinesNamed(name string) (found []wire.MachineSortKey, _ error) {
	for _, r := range t.writtenRows {
		if r.Deleted == nil && strings.EqualFold(r.Name, name) {
			found = append(found, wire.MachineSortKey{Name: r.Name, ID: r.ID})
		}
	}

	for m := range t.s.listIndex.Named(name) {
		if len(found) >= kvstore.MaxNamesakes {
			break
		}
		if t.writtenRows[m.ID] == nil {
			found = append(found, m)
		}
	}

	return found[:min(len(found), kvstore.MaxNamesakes)], nil
}

// IsLateCheckIn implements kvstore.Tx. It compares sequence numbers in the order in which the writer runs operations.
func (t *tx) IsLateCheckIn(id string, mark wire.CheckInHeader) bool {
	sh, h := t.s.lockHotRow(id)
	defer sh.mu.Unlock()
	return h != nil && h.CheckInSequence.ObserveLate(mark.AgentRunID, mark.Seq)
}

// WriteLazily implements kvstore.Tx.
func (t *tx) WriteLazily(_ string, lazy kvstore.LazyWrite, at time.Time) {
	index := t.lastReadRowSlot
	t.afterCommit = append(t.afterCommit, func() { t.s.applyLazyWrite(index, lazy, at) })
}

// CountMachineDeletion implements kvstore.Tx.
func (t *tx) CountMachineDeletion() {
	t.afterCommit = append(t.afterCommit, func() {
		t.s.machineCount.Add(-1)
		t.s.tombstoneCount.Add(1)
	})
}

// OwnsMachines reports whether a person owns a machine that is not deleted.
func (t *tx) OwnsMachines(person string) (bool, error) {
	hint := []byte(`"owner":` + strconv.Quote(person))
	found := false
	err := t.Bucket(bucketMachine).ForEach(func(k, v []byte) error {
		if found || !bytes.Contains(v, hint) {
			return nil // skip the expensive decoding, which would stall the writer goroutine
		}
		r, _, err := kvstore.DecodeMachine(string(k), v)
		found = err == nil && r.Deleted == nil && r.Owner == person
		return err
	})
	return found, err
}

// AddMachine implements kvstore.Tx.
func (t *tx) AddMachine(r *machine.Row) {
	s := t.s
	index := t.allocateSlot()
	t.putRow(r, index)
	t.put(bucketInstallation, []byte(r.InstallationDigest.Hex()), []byte(r.ID))
	t.afterCommit = append(t.afterCommit, func() {
		for i := range s.retiringUses {
			s.retiringUses[i].clearSlot(index)
		}
		s.cacheRow(r, index)
		s.adjustMachineCounts(r, 1)
	})
}

// CountMachines implements store.Machines.
func (s *Store) CountMachines() int { return int(s.machineCount.Load()) }

// rowsPerRead is how many rows EachMachine reads per transaction. The rows are buffered so that a slow client cannot
// hold a transaction open, which would keep bbolt from reusing freed pages. The number is small because a row
// can take 64 KB and many clients can be reading at once.
const rowsPerRead = 64

// EachMachine calls f for every machine that is not deleted.
func (s *Store) EachMachine(ctx context.Context, f func(*machine.Row) error) error {
	var from []byte
	for {
		if err := ctx.Err(); err != nil {
			return err
		}

		rows := make([]*machine.Row, 0, rowsPerRead)
		more := false
		err := s.db.View(func(t *bbolt.Tx) error {
			c := t.Bucket(bucketMachine).Cursor()
			k, v := c.First()
			if from != nil {
				k, v = c.Seek(from)
			}

			for n := 0; k != nil; k, v = c.Next() {
				if n == rowsPerRead {
					from, more = append([]byte(nil), k...), true
					return nil
				}

				n++
				r, index, err := kvstore.DecodeMachine(string(k), v)
				if err != nil {
					return err
				}

				if r.Deleted == nil {
					s.fillFromMemory(r, index)
					rows = append(rows, r)
				}
			}

			return nil
		})
		if err != nil {
			return err
		}

		for _, r := range rows {
			if err := f(r); err != nil {
				return err
			}
		}

		if !more {
			return nil
		}
	}
}
