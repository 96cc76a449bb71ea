package batch

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// OpenAdmitted stores the address of a machine that this computer admitted in advance, if the machine has joined.
func (s *Submitter) OpenAdmitted(ctx context.Context, m fanout.Machine) error {
	known, err := s.Plane.Address(m.ID)
	if err == nil && known.Value == "" {
		_, err = s.openAdmitted(ctx, m, known)
	}
	if err != nil && fault.Of(err).Code == "not_joined" {
		return nil
	}
	return err
}

// openAdmitted gets the sealed address of a machine that this computer admitted in advance, opens it and stores it. For
// other machines, and if the plane has no sealed address, it returns "known" unchanged.
func (s *Submitter) openAdmitted(ctx context.Context, m fanout.Machine, known operator.Address) (operator.Address, error) {
	kept, err := s.Plane.Admission(m.ID)
	if err != nil || kept.Secret.Empty() {
		return known, err
	}
	row, err := s.Client.Machine(ctx, m.ID)
	if err != nil {
		return known, err
	}
	name := command.Quote(m.Label())
	switch {
	case row.Admission != nil && row.Admission.Expired:
		return known, fault.New(fault.Refused, "not_joined", "the admission of %s expired before the machine joined", m.Label()).
			WithHint("run fleet delete %s, and admit the machine again", name)
	case row.Admission != nil:
		return known, fault.New(fault.Refused, "not_joined", "%s has not joined yet, so it has no key for orders", m.Label()).
			WithHint("fleet wait %s --for present", name)
	case len(row.SealedAddress) == 0:
		return known, nil
	}
	address, err := join.Opener(kept).OpenAddress(m.ID, row.SealedAddress)
	if err != nil {
		return known, fault.New(fault.Refused, "address_forged", "cannot use the order address that the plane has for %s: %s", m.Label(), err).
			WithHint("the plane may be compromised; run agentd id --audience on the machine, and then, with that output as VALUE: fleet host audience %s VALUE", name)
	}
	known.Value = address.String()
	if err := s.Plane.KeepAddress(m.ID, known); err != nil {
		return known, err
	}
	return known, s.Plane.ForgetAdmission(m.ID)
}
