package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

const codeNotJoined = "not_joined"

// OpenAdmitted stores the address of a machine that was admitted in advance, if the machine has joined.
func (f *Finder) OpenAdmitted(ctx context.Context, machine string) error {
	m := lookup.Machine{ID: machine}
	known, err := f.Plane.Machines().Address(m.ID)
	if err == nil && known.Value == "" {
		_, err = f.openAdmitted(ctx, m, known)
	}
	if err != nil && fault.Of(err).Code == codeNotJoined {
		return nil
	}
	if err == nil && known.Value != "" { // a colleague has opened it
		return f.Plane.Admissions().Forget(m.ID)
	}
	return err
}

// openAdmitted gets the sealed address of a machine that this computer or its team admitted in advance, opens it and
// stores it. Until a team's machine has joined, it returns the one-time address without storing it. For other machines,
// and if the plane has no sealed address, it returns "known" unchanged.
func (f *Finder) openAdmitted(ctx context.Context, m lookup.Machine, known localstate.Address) (localstate.Address, error) {
	kept, err := f.Plane.Admissions().Get(m.ID)
	if err != nil {
		return known, err
	}
	oneTime, err := f.Plane.Admissions().OneTimeKeys(m.ID)
	if err != nil || (kept.Secret.Empty() && oneTime.Signing == "") {
		return known, err
	}
	row, err := f.Client.Machine(ctx, m.ID)
	if err != nil {
		return known, err
	}
	name := m.Label()
	switch {
	case row.Admission != nil && row.Admission.Expired:
		return known, fault.New(fault.Refused, codeNotJoined, "the admission of %s expired before the machine joined", m.Label()).
			WithSteps(remedy.Remove("before you admit the machine again", "delete", m.ID).
				Destroying("the machine's labels, waiting orders and access"))
	case row.Admission != nil && oneTime.Signing != "":
		known.Value = oneTime.Address.String()
		return known, nil
	case row.Admission != nil:
		return known, fault.New(fault.Refused, codeNotJoined, "%s has not joined yet, so it has no encryption key for orders", m.Label()).
			WithSteps(remedy.Look("", "wait", name, "--for", "present"))
	case len(row.SealedAddress) == 0:
		return known, nil
	}
	own, err := oneTime.OpenKeys(m.ID, row.SealedAddress)
	if err != nil && !kept.Secret.Empty() { // the file has no one-time keys, or a released agent has skipped them
		own.Address, err = join.Opener(kept).OpenAddress(m.ID, row.SealedAddress)
	}
	if err != nil && kept.Secret.Empty() && !slices.Contains(row.Agent.Answers, wire.FeatureProofs) {
		return known, fault.New(fault.Refused, tooold.CodeAgent, "%s joined with an agent that is too old to share its encryption key with the team", m.Label()).
			WithSteps(
				remedy.Fix("on the workstation that admitted it", "team", "save"),
				remedy.Fix("and then", "update", name, "--or-order"),
			)
	}
	if err != nil {
		return known, fault.New(fault.Refused, "address_forged", "cannot use the encryption key that the plane has for %s: %s", m.Label(), err).
			WithSteps(remedy.Fix("the plane may be compromised; run agentd id --audience on the machine, then run this with the output as ADDRESS", "host", "audience", name, "ADDRESS").WithPlaceholder())
	}
	if own.Signing != "" {
		if err := f.Plane.Machines().KeepKey(m.ID, own.Signing); err != nil {
			return known, err
		}
	}
	known.Value = own.Address.String()
	if err := f.Plane.Machines().KeepAddress(m.ID, known); err != nil {
		return known, err
	}
	return known, f.Plane.Admissions().Forget(m.ID)
}

// markUnjoined clears what addressees seem to lack only because their machines have never checked. It leaves out the unused
// admissions that can take no order, if the person has not named them and other machines remain.
func (p *Plan) markUnjoined(ctx context.Context) {
	var unused []string
	remaining := slices.DeleteFunc(slices.Clone(p.Addressees), func(a *Addressee) bool {
		if !a.older || a.Link != nil {
			return false
		}
		address, err := p.by.findAddress(ctx, a.Machine) // findAddresses reports the errors
		notJoined := fault.CodeOf(err) == codeNotJoined
		if notJoined || (err == nil && p.by.isNewcomer(ctx, a.ID, address)) {
			a.older = false
			a.lacks = nil
			a.withoutPuts = nil
		}
		leftOut := notJoined && (a.job.Filter != nil || a.job.Work.Release != nil)
		if leftOut {
			unused = append(unused, a.Label())
		}
		return leftOut
	})
	if len(unused) > 0 && len(remaining) > 0 {
		p.Addressees = remaining
		p.by.Progress.Notef("fleet: skipping machines that have not used their admission yet: %s", phrase.Names(unused))
	}
}

// isNewcomer reports whether a machine that the plane counts as older has a one-time key or a signing key, which no older
// agent has, and has not checked with such an agent.
func (c *Client) isNewcomer(ctx context.Context, machine string, address order.Address) bool {
	if oneTime, err := c.Plane.Admissions().OneTimeKeys(machine); err == nil && address == oneTime.Address {
		return true
	}
	if key, err := c.Plane.Machines().Key(machine); err != nil || key == "" {
		return false
	}
	row, err := c.Client.Machine(ctx, machine) // it may have checked since the plane's answer
	return err == nil && (row.Agent.Version == "" || slices.Contains(row.Agent.Answers, wire.FeatureReleases))
}
