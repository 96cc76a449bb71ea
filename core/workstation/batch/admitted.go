package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// OpenAdmitted stores the address of a machine that was admitted in advance, if the machine has joined.
func (s *Submitter) OpenAdmitted(ctx context.Context, m fanout.Machine) error {
	known, err := s.Plane.Address(m.ID)
	if err == nil && known.Value == "" {
		_, err = s.openAdmitted(ctx, m, known)
	}
	if err != nil && fault.Of(err).Code == "not_joined" {
		return nil
	}
	if err == nil && known.Value != "" { // a colleague has opened it
		return s.Plane.ForgetAdmission(m.ID)
	}
	return err
}

// openAdmitted gets the sealed address of a machine that this computer or its team admitted in advance, opens it and
// stores it. Until a team's machine has joined, it returns the one-time address without storing it. For other machines,
// and if the plane has no sealed address, it returns "known" unchanged.
func (s *Submitter) openAdmitted(ctx context.Context, m fanout.Machine, known operator.Address) (operator.Address, error) {
	kept, err := s.Plane.Admission(m.ID)
	if err != nil {
		return known, err
	}
	oneTime, err := s.Plane.OneTimeKeys(m.ID)
	if err != nil || kept.Secret.Empty() && oneTime.Signing == "" {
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
	case row.Admission != nil && oneTime.Signing != "":
		known.Value = oneTime.Address.String()
		return known, nil
	case row.Admission != nil:
		return known, fault.New(fault.Refused, "not_joined", "%s has not joined yet, so it has no key for orders", m.Label()).
			WithHint("fleet wait %s --for present", name)
	case len(row.SealedAddress) == 0:
		return known, nil
	}
	own, err := oneTime.OpenKeys(m.ID, row.SealedAddress)
	if err != nil && !kept.Secret.Empty() { // the file has no one-time keys, or a released agent has skipped them
		own.Address, err = join.Opener(kept).OpenAddress(m.ID, row.SealedAddress)
	}
	if err != nil && kept.Secret.Empty() && !slices.Contains(row.Agent.Answers, wire.FeatureProofs) {
		return known, fault.New(fault.Refused, tooold.CodeAgent, "%s has joined with an agent that is too old to give its address to the team", m.Label()).
			WithHint("run fleet team save on the computer that admitted it, and then: fleet update %s --or-order", name)
	}
	if err != nil {
		return known, fault.New(fault.Refused, "address_forged", "cannot use the order address that the plane has for %s: %s", m.Label(), err).
			WithHint("the plane may be compromised; run agentd id --audience on the machine, and then, with that output as ADDRESS: fleet host audience %s ADDRESS", name)
	}
	if own.Signing != "" {
		if err := s.Plane.KeepMachineKey(m.ID, own.Signing); err != nil {
			return known, err
		}
	}
	known.Value = own.Address.String()
	if err := s.Plane.KeepAddress(m.ID, known); err != nil {
		return known, err
	}
	return known, s.Plane.ForgetAdmission(m.ID)
}

// markUnjoined clears what the entries of a team's machines seem to lack only because they have never checked. No older
// agent can read an order for a one-time key anyway.
func (s *Submitter) markUnjoined(ctx context.Context, entries []*Entry) {
	for _, e := range entries {
		if !e.older {
			continue
		}
		oneTime, err := s.Plane.OneTimeKeys(e.ID)
		if err != nil || oneTime.Signing == "" {
			continue
		}
		if address, err := s.address(ctx, e.Machine); err == nil && address == oneTime.Address { // findAddresses reports the errors
			e.older = false
			e.withoutPhases = false
			e.withoutReleases = false
			e.withoutPuts = nil
		}
	}
}
