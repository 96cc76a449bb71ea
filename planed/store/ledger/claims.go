package ledger

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// ClaimOrder implements store.Orders.
func (s *Ledger) ClaimOrder(ctx context.Context, req store.MachineRequest, c order.Claim) (store.OrderOffer, error) {
	standing, _, err := s.authenticate(ctx, req.Machine, req.Presented, req.At, req.Gap)
	if err != nil || !accepted(standing) {
		return store.OrderOffer{Standing: standing}, err
	}
	return doPaid(ctx, s, req, func(t *tx) (out store.OrderOffer, err error) {
		r, standing, err := s.use(t, req.Machine, req.Presented, req.At)
		out = store.OrderOffer{Standing: standing, Next: order.Every}
		if err != nil || !accepted(standing) || r.CloneSuspected {
			return out, err
		}
		err = s.claimOrder(t, r, req, c, &out)
		return out, err
	})
}

func accepted(s identity.Standing) bool { return s == identity.Current || s == identity.Next }

func (s *Ledger) claimOrder(t *tx, r *machine.Row, req store.MachineRequest, c order.Claim, out *store.OrderOffer) error {
	var queue, over []order.Entry
	err := EachOpen(t.Tx, r.ID, func(_ string, e order.Entry) error {
		if !e.Claimed && !req.At.Before(e.ExpiresAt) {
			over = append(over, e)
		} else {
			queue = append(queue, e)
		}
		return nil
	})
	if err != nil {
		return err
	}
	changed := len(over) > 0
	if err := s.changeOrders(t, over, func(o *order.Order) []audit.Event { return o.Expire(req.At) }); err != nil {
		return err
	}
	for out.Order == nil {
		i := order.Next(queue, c, req.At)
		if i < 0 {
			out.Next = order.RetryIn(queue, req.At)
			break
		}
		o, err := orderAt(t.Tx, SeqKey(queue[i].Number))
		if err != nil {
			return err
		}
		code, err := t.barred(o, r)
		if err != nil {
			return err
		}
		sealed := t.Get(SealedOrders, SeqKey(o.Number))
		if code == "" && sealed == nil {
			// The order cannot be delivered, because its encrypted text is gone. The plane deleted the text when it
			// ended the order, and a later report from the machine reopened the order.
			code = wire.OrderPlaneRestored
		}
		if code != "" {
			changed = true
			events := o.Withdraw(code, "plane", req.At)
			s.putOrder(t, o)
			t.Append(events...)
			queue = slices.Delete(queue, i, i+1)
			continue
		}
		out.Order, out.Sealed, changed = o, bytes.Clone(sealed), true
		events := o.Claim(req.At)
		s.putOrder(t, o)
		t.Append(events...)
		if !queue[i].Claimed {
			t.refund = true
		}
		queue[i].Claimed = true
		c.Have = append(slices.Clone(c.Have), o.ID)
		out.More = order.Next(queue, c, req.At) >= 0
		t.Renew(o.Number, req.At)
	}
	if !changed {
		return nil
	}
	return s.requeue(t, r.ID)
}

// barred returns a code that says why the order must be withheld from the machine, or "" if it can be delivered.
// This check is needed because older planed versions leave orders queued when they lock a person or transfer a
// machine.
func (t *tx) barred(o *order.Order, r *machine.Row) (string, error) {
	p, ok, err := get[personRecord](t.Tx, Persons, o.Submitter)
	switch {
	case err != nil:
		return "", err
	case !ok || p.locked():
		return wire.OrderPersonLocked, nil
	case o.Owner != r.Owner:
		return wire.OrderOwnerChanged, nil
	}
	return "", nil
}

// doPaid is like doMachine, but refunds the request's rate-limit charge if run sets t.refund. It is safe to
// refund requests that change an order's state: each order changes state only a few times, and quotas limit the
// number of orders.
func doPaid[T any](ctx context.Context, s *Ledger, req store.MachineRequest, run func(*tx) (T, error)) (T, error) {
	var refund bool
	out, err := doMachine(ctx, s, func(t *tx) (T, error) {
		out, err := run(t)
		refund = t.refund
		return out, err
	})
	if err == nil && refund && req.Gap > 0 {
		s.backend.Visit(ctx, req.Machine, req.At, func(h *Hot) Trace { // ignore errors: a lost refund only delays the machine
			h.meter.Return(machine.PriceRead, req.Gap)
			return Trace{}
		})
	}
	return out, err
}

// ReportOrder implements store.Orders.
func (s *Ledger) ReportOrder(ctx context.Context, req store.MachineRequest, id string, report *wire.OrderReport) (store.OrderReported, error) {
	standing, _, err := s.authenticate(ctx, req.Machine, req.Presented, req.At, req.Gap)
	if err != nil || !accepted(standing) {
		return store.OrderReported{Standing: standing}, err
	}
	return doPaid(ctx, s, req, func(t *tx) (out store.OrderReported, err error) {
		_, out.Standing, err = s.use(t, req.Machine, req.Presented, req.At)
		if err != nil || !accepted(out.Standing) {
			return out, err
		}
		o, err := orderOf(t.Tx, req.Machine, id)
		if errors.Is(err, store.ErrNotFound) {
			return out, nil
		}
		if err != nil {
			return out, err
		}
		out.Order = o
		var events []audit.Event
		if report != nil {
			out.Changed, events = o.Report(report, req.At)
		}
		if out.Changed {
			s.putOrder(t, o)
			t.Append(events...)
			if err := s.requeue(t, req.Machine); err != nil {
				return out, err
			}
		}
		if o.State == wire.OrderWaiting {
			return out, nil
		}
		if out.Changed {
			t.refund = true
		}
		if !o.Ended() {
			t.Renew(o.Number, req.At)
		}
		return out, nil
	})
}
