package bolt

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// Check authenticates and records a check.
func (s *Store) Check(ctx context.Context, c store.Check) (store.Checked, error) {
	out, index, done, err := s.checkInMemory(&c)
	if done || err != nil {
		return out, err
	}
	did, err := s.checkRow(ctx, c)
	if err != nil {
		// Record the time of the check even though the store cannot write. Otherwise the machine would look
		// absent because of a fault in the plane (R19).
		if errors.Is(err, store.ErrStorage) || errors.Is(err, store.ErrBusy) {
			s.heard(index, c.At)
		}
		return out, err
	}
	did.Orders = out.Orders
	return did, nil
}

// checkRow passes a check to the writer, because the check can change the row. Keeping it separate from Check
// stops c from escaping to the heap on plain checks.
func (s *Store) checkRow(ctx context.Context, c store.Check) (store.Checked, error) {
	body, err := c.Body()
	if err != nil {
		return store.Checked{}, err
	}
	return doFor(ctx, s, func(t *tx) (did store.Checked, err error) {
		r, index, err := t.machine(c.Machine)
		if err != nil {
			return did, err
		}
		r.LastCheck = s.lastHeard(index)
		check := c.Check
		check.Late = s.late(c)
		heard := r.Hear(check, body)
		did = store.Checked{Standing: heard.Standing, Generation: r.Credential.Generation, Asked: r.Asked, Toward: r.Credential.Keys.Toward, Held: r.Held}
		if heard.Standing != identity.Current && heard.Standing != identity.Next {
			return did, nil
		}
		t.after = append(t.after, func() {
			s.warm(r, index)
			if !check.Late {
				s.heard(index, c.At)
				s.usedHeld(index, r.Held, c)
			}
		})
		if !heard.Changed {
			return did, nil
		}
		t.put(bucketMachine, []byte(c.Machine), encode(r, index))
		return did, t.append(heard.Events...)
	})
}

// checkInMemory answers the checks that change no row: plain checks and refused ones. For any other check, done
// is false, and the caller must pass the check to the writer. The writer verifies the credential again, against
// the row in the file (R25), and compares sequence numbers in the order in which it runs operations.
func (s *Store) checkInMemory(c *store.Check) (out store.Checked, index uint32, done bool, err error) {
	sh, h := s.hot(c.Machine)
	defer sh.mu.Unlock()
	if h == nil {
		return store.Checked{Standing: c.Presented.Judge(&identity.Nobody)}, 0, true, nil
	}
	out = store.Checked{Standing: c.Presented.Judge(&h.cred), Generation: h.cred.Generation, Asked: h.asked(), Toward: h.cred.Keys.Toward,
		Orders: h.orders.announce && !h.two}
	accepted := out.Standing == identity.Current || out.Standing == identity.Next
	if c.Retiring && (accepted || out.Standing == identity.Behind) {
		s.uses[0].used(h.index, c.At)
	}
	if !accepted {
		s.refused(h, out.Standing, c.At)
		return out, h.index, true, nil
	}
	c.Two = h.lines.Heard(c.Mark.Instance, c.Mark.Mark, c.Given[:]) && !h.two
	plain := out.Standing == identity.Current && h.cred.Proven && !c.Two &&
		h.said && h.instance == padded(c.Mark.Instance) && h.body == c.Digest && h.gate == c.Gate
	if !plain {
		if err := h.pay(machine.PriceWrite, out.Standing, c.Gap, c.At); err != nil {
			s.heard(h.index, c.At) // the machine is present, although its check is refused
			return out, h.index, false, err
		}
		return out, h.index, false, nil
	}
	out.Held = machine.Held{URL: int64(h.url), Trust: int64(h.trust)}
	if !h.sequence.Late(c.Mark.Instance, c.Mark.Seq) {
		s.usedHeld(h.index, out.Held, *c)
		s.heard(h.index, c.At)
	}
	return out, h.index, true, nil
}

// Known implements store.Machines. It takes the same time for known and unknown
// machines.
func (s *Store) Known(id string, by machine.Proof) bool {
	sh, h := s.hot(id)
	defer sh.mu.Unlock()
	row := &identity.Nobody
	if h != nil {
		row = &h.cred
	}
	return by.Judge(row) != identity.Unknown
}

// late reports whether a check arrived after a newer check of the same run of agentd. It is only
// for checks that are not plain.
func (s *Store) late(c store.Check) bool {
	sh, h := s.hot(c.Machine)
	defer sh.mu.Unlock()
	return h != nil && h.sequence.Late(c.Mark.Instance, c.Mark.Seq)
}

// usedHeld records a use for each signed material of which the machine still holds a retiring version.
func (s *Store) usedHeld(index uint32, held machine.Held, c store.Check) {
	if c.Wanted.URL != 0 && held.URL != c.Wanted.URL && held.URL >= c.Spared.URL {
		s.uses[1].used(index, c.At)
	}
	if c.Wanted.Trust != 0 && held.Trust != c.Wanted.Trust && held.Trust >= c.Spared.Trust {
		s.uses[2].used(index, c.At)
	}
}

// recall sets the fields of a row that are only in memory.
func (s *Store) recall(r *machine.Row, index uint32) {
	r.LastCheck = s.lastHeard(index)
	r.GateUses, r.URLUses, r.TrustUses = s.uses[0].of(index), s.uses[1].of(index), s.uses[2].of(index)
	sh, h := s.hot(r.ID)
	defer sh.mu.Unlock()
	if h != nil {
		r.Waiting, r.Claimed = int(h.orders.waiting), int(h.orders.claimed)
	}
	if h != nil && h.behind != 0 {
		r.BehindAt = time.UnixMilli(h.behind).UTC()
	}
	if h != nil && h.barred != 0 {
		r.BarredAt = time.UnixMilli(h.barred).UTC()
	}
}

// machine reads a row within the transaction.
func (t *tx) machine(id string) (*machine.Row, uint32, error) {
	v := t.Bucket(bucketMachine).Get([]byte(id))
	if v == nil {
		return nil, 0, store.ErrNotFound
	}
	return decode(id, v)
}

// pay charges a machine for a request after its credential was accepted. The caller
// holds the lock of the shard.
func (h *hot) pay(p machine.Price, standing identity.Standing, gap time.Duration, at time.Time) error {
	if standing == identity.Next {
		p += machine.PriceCredential
	}
	if wait := h.meter.Take(p, gap, at); wait > 0 {
		return &store.LimitError{Wait: wait}
	}
	return nil
}

// Rotate stages the next credential of a machine.
func (s *Store) Rotate(ctx context.Context, rot store.Rotation) (machine.Rotated, error) {
	if standing, err := s.rotateInMemory(rot); err != nil || standing != identity.Current && standing != identity.Next {
		return machine.Rotated{Standing: standing}, err
	}
	did, err := s.advance(ctx, rot.Machine, rot.At, rot.Presented, func(r *machine.Row) (machine.Rotated, []audit.Event, error) {
		return r.Rotate(rot.Presented, rot.Generation, rot.Digest, rot.At)
	})
	return did.Rotated, err
}

// rotateInMemory refuses a rotation with a wrong credential. It uses no transaction
// for this, because anybody can send such a request. If the credential is right, it
// charges the machine for the request.
func (s *Store) rotateInMemory(rot store.Rotation) (identity.Standing, error) {
	sh, h := s.hot(rot.Machine)
	defer sh.mu.Unlock()
	if h == nil {
		return rot.Presented.Judge(&identity.Nobody), nil
	}
	standing := rot.Presented.Judge(&h.cred)
	if standing != identity.Current && standing != identity.Next {
		s.refused(h, standing, rot.At)
		return standing, nil
	}
	price := machine.PriceCredential
	if secret.Match(rot.Digest, h.cred.Current, h.cred.Next) >= 0 {
		price = machine.PriceRead
	}
	return standing, h.pay(price, standing, rot.Gap, rot.At)
}

// Certify decides whether the machine gets a certificate, and records the key to certify.
func (s *Store) Certify(ctx context.Context, c store.Certification) (store.Certified, error) {
	// Refuse a wrong credential without a transaction, because anybody can send
	// such a request.
	if did, refused, err := s.certifyInMemory(c); refused || err != nil {
		return did, err
	}
	return s.advance(ctx, c.Machine, c.At, machine.Proof{Digest: c.Bearer}, func(r *machine.Row) (machine.Rotated, []audit.Event, error) {
		return r.Certify(c.Certification)
	})
}

// certifyInMemory refuses a request for a certificate if the credential is wrong.
// Otherwise, it charges the machine for the request.
func (s *Store) certifyInMemory(c store.Certification) (did store.Certified, refused bool, err error) {
	sh, h := s.hot(c.Machine)
	defer sh.mu.Unlock()
	if h == nil {
		did.Standing = machine.Bearer(c.Bearer).Judge(&identity.Nobody)
		return did, true, nil
	}
	row := h.cred
	did.Standing, _, _ = row.Certify(c.Bearer, c.Held, c.Key)
	if did.Standing != identity.Current && did.Standing != identity.Next {
		s.refused(h, did.Standing, c.At)
		return did, true, nil
	}
	price := machine.PriceWrite
	if row.Keys != h.cred.Keys { // the request certifies a new key
		price = machine.PriceCredential
	}
	return did, false, h.pay(price, did.Standing, c.Gap, c.At)
}

// advance loads a machine's row, calls decide to update its credential, and writes the result. If the row does
// not exist, advance compares the proof with identity.Nobody, so that the response time is the same.
func (s *Store) advance(ctx context.Context, id string, at time.Time, by machine.Proof,
	decide func(*machine.Row) (machine.Rotated, []audit.Event, error)) (store.Certified, error) {
	type outcome struct {
		did     store.Certified
		refused error // why the request was refused; the use of the presented generation is still recorded
	}
	out, err := doFor(ctx, s, func(t *tx) (o outcome, err error) {
		r, index, err := t.machine(id)
		if errors.Is(err, store.ErrNotFound) {
			o.did.Standing = by.Judge(&identity.Nobody)
			return o, nil
		}
		if err != nil {
			return o, err
		}
		var events []audit.Event
		o.did.Rotated, events, o.refused = decide(r)
		o.did.Generation = r.Credential.Generation
		t.after = append(t.after, func() { s.refusedByID(id, o.did.Standing, at) })
		if !o.did.Changed {
			return o, nil
		}
		t.put(bucketMachine, []byte(id), encode(r, index))
		t.after = append(t.after, func() { s.warm(r, index) })
		return o, t.append(events...)
	})
	if err != nil {
		return store.Certified{}, err
	}
	return out.did, out.refused
}

// Admit admits an installation.
func (s *Store) Admit(ctx context.Context, a machine.Admission, now time.Time) (store.Admitted, error) {
	return doFor(ctx, s, func(t *tx) (store.Admitted, error) {
		if err := t.live(a.By.Session); err != nil {
			return store.Admitted{}, err
		}
		return s.admit(t, a, now)
	})
}

// admit admits an installation within a transaction.
func (s *Store) admit(t *tx, a machine.Admission, now time.Time) (out store.Admitted, err error) {
	if err := t.touched(a.By, now); err != nil {
		return out, err
	}
	inst := []byte(a.Installation.Hex())
	if id := t.Bucket(bucketInstallation).Get(inst); id != nil {
		r, index, err := t.machine(string(id))
		if err != nil {
			return out, err
		}
		outcome, events, err := r.Admit(a, now)
		if err != nil {
			return out, err
		}
		out = store.Admitted{Row: r, Outcome: outcome}
		if outcome != identity.Replaced {
			return out, nil
		}
		t.put(bucketMachine, id, encode(r, index))
		t.after = append(t.after, func() { s.warm(r, index) })
		return out, t.append(events...)
	}
	r, events := machine.New(wire.NewMachineID(), a, now)
	out = store.Admitted{Row: r, Outcome: identity.Made}
	s.putNew(t, r)
	return out, t.append(events...)
}

// putNew writes the row of a new machine.
func (s *Store) putNew(t *tx, r *machine.Row) {
	index := t.allocate()
	t.put(bucketMachine, []byte(r.ID), encode(r, index))
	t.put(bucketInstallation, []byte(r.Installation.Hex()), []byte(r.ID))
	t.after = append(t.after, func() {
		for i := range s.uses {
			s.uses[i].forget(index)
		}
		s.warm(r, index)
		s.count(r, 1)
	})
}

// Edit applies a person's change to one row.
func (s *Store) Edit(ctx context.Context, id string, ch store.Change) (*machine.Row, error) {
	var out *machine.Row
	err := s.doAs(ctx, ch.By.Session, func(t *tx) error {
		r, index, err := t.machine(id)
		if err != nil {
			return err
		}
		if ch.Transfer != nil {
			if err := t.receives(*ch.Transfer); err != nil {
				return err
			}
		}
		s.recall(r, index)
		if r.Deleted != nil {
			return &store.GoneError{Deleted: r.Gone()}
		}
		installation := r.Installation
		events, err := ch.Apply(r)
		if err != nil {
			return err
		}
		out = r
		if len(events) == 0 {
			return nil
		}
		if ch.Transfer != nil {
			if err := t.vouched(ch.By.Session, ch.By.Proof, ch.At); err != nil {
				return err
			}
		}
		t.put(bucketMachine, []byte(id), encode(r, index))
		if ch.Delete {
			t.del(bucketInstallation, []byte(installation.Hex()))
			t.dropLog(id)
		}
		t.after = append(t.after, func() {
			s.warm(r, index)
			if ch.Delete {
				s.living.Add(-1)
				s.tombstones.Add(1)
			}
		})
		t.appendSigned(ch.By.Proof, events...)
		switch {
		case ch.Transfer != nil:
			return s.transferOrders(t, r, ch)
		case ch.Delete:
			_, err := s.endOpen(t, id, func(order.Entry) bool { return true },
				func(o *order.Order) []audit.Event { return o.End(wire.OrderMachineDeleted, ch.By.Actor, ch.At) })
			return err
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// Machine reads one row.
func (s *Store) Machine(_ context.Context, id string) (*machine.Row, error) {
	var r *machine.Row
	err := s.db.View(func(t *bbolt.Tx) error {
		v := t.Bucket(bucketMachine).Get([]byte(id))
		if v == nil {
			return store.ErrNotFound
		}
		var err error
		var index uint32
		if r, index, err = decode(id, v); err == nil {
			s.recall(r, index)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if r.Deleted != nil {
		return nil, &store.GoneError{Deleted: r.Gone()}
	}
	return r, nil
}

// CountMachines implements store.Machines.
func (s *Store) CountMachines() int { return int(s.living.Load()) }

// chunk is how many rows EachMachine reads in one transaction. An open read transaction prevents the file from
// reusing pages, so none is open while rows are sent to a slow client. Many clients can be slow at the same
// time, and a row can be 64 KB, so chunks must be small.
const chunk = 64

// EachMachine calls f for every machine that is not deleted.
func (s *Store) EachMachine(ctx context.Context, f func(*machine.Row) error) error {
	var from []byte
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		rows := make([]*machine.Row, 0, chunk)
		more := false
		err := s.db.View(func(t *bbolt.Tx) error {
			c := t.Bucket(bucketMachine).Cursor()
			k, v := c.First()
			if from != nil {
				k, v = c.Seek(from)
			}
			for n := 0; k != nil; k, v = c.Next() {
				if n == chunk {
					from, more = append([]byte(nil), k...), true
					return nil
				}
				n++
				r, index, err := decode(string(k), v)
				if err != nil {
					return err
				}
				if r.Deleted == nil {
					s.recall(r, index)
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
