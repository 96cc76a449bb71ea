package batch

import (
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// markInterruptedIfUnverified checks the machine's signature on an order that the plane reports as done (R48). If a signature is
// required but missing or invalid, the plane may have made the result up, so markInterruptedIfUnverified changes the
// order's state to interrupted. If none is required, it marks such a result as unverified.
//
// If this workstation submitted the order and does not know the machine's signing key yet, it first learns the key from
// the result.
func (s *Store) markInterruptedIfUnverified(o *wire.OrderRecord) error {
	if o.State != wire.OrderDone || o.Exit == nil {
		return nil
	}

	tickets := s.ticketsOf(o.Machine, o.ID)
	if err := s.learnSigningKey(o, tickets); err != nil {
		return err
	}

	key, err := s.plane.MachineKeys().SigningKey(o.Machine)
	if err != nil {
		return err
	}

	sameCommand := len(tickets) == 0 || tickets[0].ContentDigest == o.ResultProof.OrderDigestPrefix
	if sameCommand && (orderformat.Result{MachineID: o.Machine, OrderID: o.ID, ExitStatus: *o.Exit}).SignedBy(key, o.ResultProof) {
		return nil
	}

	if required, err := s.RequiredResultKey(o.Machine, o.Batch, o.ID); err != nil || required == "" {
		o.Unverified = true
		return err
	}

	o.State = wire.OrderInterrupted
	o.Code = wire.OrderUnsigned
	o.Exit = nil
	o.Awaits = ""
	return nil
}

// learnSigningKey stores a machine's signing key from a result, if none is known yet. The result proves that the key is the
// machine's by answering a challenge that only the machine could decrypt.
//
// fleet host audience forgets a key, because an older agent may not sign its results. learnSigningKey therefore
// ignores orders from before that time, which would bring the key back.
func (s *Store) learnSigningKey(o *wire.OrderRecord, tickets []datedTicket) error {
	if o.ResultProof.KeyVoucher == "" || len(tickets) == 0 {
		return nil
	}

	record, err := s.plane.MachineKeys().SigningKeyRecord(o.Machine)
	if err != nil || record.Key != "" {
		return err
	}

	for _, t := range tickets {
		if key := t.VouchedMachineKey(o.ResultProof); key != "" && t.submittedAt.After(record.KnownSince) {
			return s.plane.MachineKeys().SaveSigningKey(o.Machine, key)
		}
	}

	return nil
}

// RequiredResultKey returns the key with which the machine must have signed an order's result, or "" if no signature is
// required. None is required if the machine's key is unknown, or if this workstation submitted the order before it
// learned the key, because an older agent may have run it.
func (s *Store) RequiredResultKey(machine, batch, order string) (machinekey.Public, error) {
	record, err := s.plane.MachineKeys().SigningKeyRecord(machine)
	if err != nil || record.Key == "" {
		return "", err
	}
	if at := s.submittedAt(machine, batch, order); !at.IsZero() && at.Before(record.KnownSince) {
		return "", nil
	}
	return record.Key, nil
}
