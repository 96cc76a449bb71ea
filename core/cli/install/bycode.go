package install

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

// approvalCodeAdmitter stands in for the plane client during an install without a login session. It shows a code, and the
// plane admits the machine when a logged-in user approves that code (R7). Every machine is therefore
// still admitted by a logged-in user (R8).
type approvalCodeAdmitter struct {
	client         *planeclient.Client
	call           *command.Call
	clearProgress  func() // removes the progress line before a message
	enrollReport   wire.EnrollReport
	approvalAnswer wire.EnrollPollAnswer
}

// fallBackToAnonymous returns the selected plane and an unauthenticated client, so that an install can be approved with a
// code. "was" is the error from the attempt to connect normally. fallBackToAnonymous returns that error unchanged if fleet
// cannot prompt, or if the problem is anything other than a missing login.
func fallBackToAnonymous(c *factory.Call, was error) (*localstate.Plane, *planeclient.Client, error) {
	f := fault.Of(was)
	lacksLogin := f != nil && f.Code == wire.CodeLoginRequired
	if !lacksLogin || c.Factory.Identity.HasAutomationToken() || !c.Interactive() {
		return nil, nil, was
	}
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, nil, was
	}
	client, err := c.Factory.AnonymousClient(p.URL(), p.RootsPEM())
	return p, client, err
}

// SetReport stores the machine's description of itself, which is shown to the approver.
func (admitter *approvalCodeAdmitter) SetReport(r wire.EnrollReport) { admitter.enrollReport = r }

// Admit prints an approval code and waits until a logged-in user approves it.
func (admitter *approvalCodeAdmitter) Admit(ctx context.Context, r wire.AdmitRequest) (wire.AdmitAnswer, error) {
	installation, err := secret.ParseDigest(r.InstallationDigest)
	if err != nil {
		return wire.AdmitAnswer{}, err
	}

	credential, err := secret.ParseDigest(r.CredentialDigest)
	if err != nil {
		return wire.AdmitAnswer{}, err
	}

	approve := "fleet approve "
	admitter.approvalAnswer, err = planeclient.EnrollAndAwaitApproval(ctx, admitter.client,
		planeclient.ApprovalRequest{InstallationDigest: installation, CredentialDigest: credential, Report: admitter.enrollReport,
			ShowCode: func(a wire.EnrollAnswer) {
				admitter.clearProgress()
				args := []string{a.Code}
				if r.MachineName != "" {
					args = append(args, "--name", r.MachineName)
				}

				for _, k := range slices.Sorted(maps.Keys(r.Labels)) {
					args = append(args, "--label", k+"="+r.Labels[k])
				}

				admitter.call.Notef("You are not logged in. A logged-in user must approve the machine, and will become its owner.")
				admitter.call.Notef("open  %s", a.ApprovalURL)
				admitter.call.Notef("code  %s   (or: %s%s)", a.Code, approve, strings.Join(args, " "))
				admitter.call.Notef("The code is valid for %d minutes. Waiting …", int(a.ExpiresS/60))
			},
			OnNotice: func(format string, args ...any) { admitter.clearProgress(); admitter.call.Notef(format, args...) }})
	if errors.Is(err, planeclient.ErrGateTokenRequired) {
		return wire.AdmitAnswer{}, fault.New(fault.NeedPerson, wire.CodeLoginRequired, "the plane accepts approval requests only with a gate token").
			WithHint("log in with fleet login %s, or copy an artifact to the machine and run agentd enroll --gate-token-file FILE there",
				command.Quote(admitter.client.URL()))
	}
	if err != nil {
		return wire.AdmitAnswer{}, err
	}

	return wire.AdmitAnswer{Machine: admitter.approvalAnswer.MachineID, CredentialGeneration: admitter.approvalAnswer.CredentialGeneration,
		Status: wire.AdmitNew, MachineName: admitter.approvalAnswer.MachineName, Owner: admitter.approvalAnswer.Owner}, nil
}

// Machine builds a machine record from the approval response, because fetching the real record would need a
// login session. The installer checks that the agent reports the same machine.
func (admitter *approvalCodeAdmitter) Machine(_ context.Context, id string) (wire.Machine, error) {
	if id != admitter.approvalAnswer.MachineID || id == "" {
		return wire.Machine{}, fault.New(fault.NeedPerson, wire.CodeLoginRequired, "not logged in").
			WithHint("fleet login %s", command.Quote(admitter.client.URL()))
	}
	return wire.Machine{Schema: wire.SchemaMachine, ID: id, Name: admitter.approvalAnswer.MachineName, Owner: admitter.approvalAnswer.Owner,
		Labels: map[string]string{}, Presence: wire.Present}, nil
}

// Delete always fails, because deleting a machine needs a login session.
func (admitter *approvalCodeAdmitter) Delete(context.Context, string) (wire.DeleteAnswer, error) {
	return wire.DeleteAnswer{}, fault.New(fault.NeedPerson, wire.CodeLoginRequired, "not logged in").
		WithHint("fleet login %s", command.Quote(admitter.client.URL()))
}
