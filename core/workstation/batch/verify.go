package batch

import (
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
)

// verifyResult turns an order that the plane calls done into an interrupted one, if its machine must have signed the
// result and has not (R48). It also learns the machine's key from the result of an order of this computer.
func (s *Store) verifyResult(o *wire.OrderRecord) error {
	if o.State != wire.OrderDone || o.Exit == nil {
		return nil
	}
	tickets := s.ticketsOf(o.Machine, o.ID)
	if err := s.learnKey(o, tickets); err != nil {
		return err
	}
	key, err := s.OrderSigner(o.Machine, o.Batch, o.ID)
	if err != nil || key == "" {
		return err
	}
	signed := order.Result{Machine: o.Machine, Order: o.ID, Exit: *o.Exit}.SignedBy(key, o.Proof)
	if signed {
		s.plane.Machines().ExpectProofs() // a state that cannot be written must not hide a good result
	}
	sameCommand := len(tickets) == 0 || tickets[0].Digest == o.Proof.Digest
	oldPlane := o.Proof == wire.ResultProof{} && !s.plane.Machines().ExpectsProofs()
	if (signed && sameCommand) || oldPlane {
		return nil
	}
	o.State = wire.OrderInterrupted
	o.Code = wire.OrderUnsigned
	o.Exit = nil
	o.Awaits = ""
	return nil
}

// learnKey records the key for which a machine vouches, unless it has one. An order from before a rollback teaches
// nothing.
func (s *Store) learnKey(o *wire.OrderRecord, tickets []datedTicket) error {
	if o.Proof.Voucher == "" || len(tickets) == 0 {
		return nil
	}
	record, err := s.plane.Machines().KeyRecord(o.Machine)
	if err != nil || record.Key != "" {
		return err
	}
	for _, t := range tickets {
		if key := t.VouchedKey(o.Proof); key != "" && t.at.After(record.Since) {
			if err := s.plane.Machines().ExpectProofs(); err != nil {
				return err
			}
			return s.plane.Machines().KeepKey(o.Machine, key)
		}
	}
	return nil
}

// OrderSigner returns the key that must have signed for an order. It is empty if no key is recorded. It is also empty if
// this computer has submitted the order before it had the key, because an older agent may have run it.
func (s *Store) OrderSigner(machine, batch, order string) (machinekey.Public, error) {
	record, err := s.plane.Machines().KeyRecord(machine)
	if err != nil || record.Key == "" {
		return "", err
	}
	if at := s.submittedAt(machine, batch, order); !at.IsZero() && at.Before(record.Since) {
		return "", nil
	}
	return record.Key, nil
}
