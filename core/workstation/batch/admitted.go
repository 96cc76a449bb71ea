package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

const codeNotJoined = "not_joined"

// LearnKeyAfterJoin learns and stores the encryption key of a machine that was admitted in advance. It does nothing if the
// machine has not joined yet.
func (f *Finder) LearnKeyAfterJoin(ctx context.Context, machine string) error {
	m := lookup.Machine{ID: machine}
	known, err := f.Plane.MachineKeys().AudienceKey(m.ID)
	if err == nil && known.Value == "" {
		_, err = f.audienceKeyViaAdmission(ctx, m, known)
	}
	if err != nil && fault.Of(err).Code == codeNotJoined {
		return nil
	}
	if err == nil && known.Value != "" { // the key is already known, perhaps from a colleague, so the secrets are no longer needed
		return f.Plane.Admissions().Remove(m.ID)
	}

	return err
}

// audienceKeyViaAdmission returns the encryption key of a machine that this workstation or a colleague admitted in advance.
//
// When such a machine joins, it leaves its key at the plane, protected by secrets from the admission file so that the
// plane can neither read nor replace it. audienceKeyViaAdmission fetches, verifies and stores that key. If a team's machine has
// not joined yet, it returns the admission's one-time key instead, without storing it. If there is no admission, or the
// plane has no key, it returns "known" unchanged.
func (f *Finder) audienceKeyViaAdmission(ctx context.Context, m lookup.Machine, known localstate.AudienceKeyRecord) (localstate.AudienceKeyRecord, error) {
	kept, err := f.Plane.Admissions().Get(m.ID)
	if err != nil {
		return known, err
	}

	oneTime, err := f.Plane.Admissions().OneTimePublicKeys(m.ID)
	if err != nil {
		return known, err
	}
	if kept.SealSecret.Empty() && oneTime.SigningKey == "" {
		return known, nil
	}

	row, err := f.Client.Machine(ctx, m.ID)
	if err != nil {
		return known, err
	}

	name := m.DisplayName()
	switch {
	case row.Admission != nil && row.Admission.Expired:
		return known, fault.New(fault.Refused, codeNotJoined, "the admission of %s expired before the machine joined", m.DisplayName()).
			WithSteps(remedy.Fix("to keep its labels, discard the old file and run", "admit", m.DisplayName(), "--replace"))
	case row.Admission != nil && oneTime.SigningKey != "":
		known.Value = oneTime.AudienceKey.String()
		return known, nil
	case row.Admission != nil:
		return known, fault.New(fault.Refused, codeNotJoined, "%s has not joined yet, so it has no encryption key for orders", m.DisplayName()).
			WithSteps(remedy.Inspect("", "wait", name, "--for", "present"))
	case len(row.SealedAudienceKey) == 0:
		return known, nil
	}

	own, err := oneTime.OpenAndVerifyKeys(m.ID, row.SealedAudienceKey)
	if err != nil && !kept.SealSecret.Empty() { // the admission had no one-time keys, or an older agent ignored them
		own.AudienceKey, err = join.AdmissionOpener(kept).OpenAudienceKey(m.ID, row.SealedAudienceKey)
	}
	if err != nil && kept.SealSecret.Empty() && !slices.Contains(row.Agent.FeatureAnswers, wire.FeatureProofs) {
		return known, fault.New(fault.Refused, tooold.CodeAgent,
			"%s joined with an agent that is too old to share its encryption key with the team", m.DisplayName()).
			WithSteps(
				remedy.Fix("on the workstation that admitted it", "team", "save"),
				remedy.Fix("and then", "update", name, "--or-order"),
			)
	}
	if err != nil {
		return known, fault.New(fault.Refused, "address_forged", "cannot use the encryption key that the plane has for %s: %s", m.DisplayName(), err).
			WithSteps(remedy.Fix("the plane may be compromised; run agentd id --audience on the machine, then run this with the output as ADDRESS",
				"host", "audience", name, "ADDRESS").WithPlaceholder())
	}

	if own.SigningKey != "" {
		if err := f.Plane.MachineKeys().SaveSigningKey(m.ID, own.SigningKey); err != nil {
			return known, err
		}
	}

	known.Value = own.AudienceKey.String()
	if err := f.Plane.MachineKeys().SaveAudienceKey(m.ID, known); err != nil {
		return known, err
	}

	return known, f.Plane.Admissions().Remove(m.ID)
}

// adjustForUnjoined corrects the plan for machines that were admitted but have never checked in. The plane knows nothing
// about their agents and reports them as too old, so adjustForUnjoined clears that mark.
//
// Some of these machines cannot receive orders until they join. If a selector or a release chose such a machine,
// adjustForUnjoined drops it from the plan with a message, unless no machine would be left.
func (p *Plan) adjustForUnjoined(ctx context.Context) {
	var unused []string
	remaining := slices.DeleteFunc(slices.Clone(p.Pending), func(po *PendingOrder) bool {
		if !po.agent.PredatesBatches || po.Link != nil {
			return false
		}

		audienceKey, err := p.client.findAudienceKey(ctx, po.Machine) // findAudienceKeys reports the errors
		notJoined := fault.CodeOf(err) == codeNotJoined
		isNew := err == nil && p.client.isNewRatherThanOld(ctx, po.ID, audienceKey)
		if notJoined || isNew {
			po.agent = planeclient.AgentSupport{}
		}

		isOptional := po.job.Filter != nil || po.job.Work.Release != nil
		leftOut := notJoined && isOptional
		if leftOut {
			unused = append(unused, po.DisplayName())
		}

		return leftOut
	})
	if len(unused) > 0 && len(remaining) > 0 {
		p.Pending = remaining
		p.client.Progress.Notef("fleet: skipping machines that have not used their admission yet: %s", phrase.JoinNamesTruncated(unused))
	}
}

// isNewRatherThanOld reports whether a machine that the plane reports as too old is really just new and has not checked in yet.
// The evidence is that we have a one-time key or a signing key for it, which old agents do not support.
func (c *Client) isNewRatherThanOld(ctx context.Context, machine string, audienceKey orderformat.AudienceKey) bool {
	if oneTime, err := c.Plane.Admissions().OneTimePublicKeys(machine); err == nil && audienceKey == oneTime.AudienceKey {
		return true
	}
	if key, err := c.Plane.MachineKeys().SigningKey(machine); err != nil || key == "" {
		return false
	}
	row, err := c.Client.Machine(ctx, machine) // it may have checked in since the plane's last response
	return err == nil && !row.Agent.IsTooOld()
}
