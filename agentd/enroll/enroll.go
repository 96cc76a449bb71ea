// Package enroll admits a machine that fleet cannot reach over SSH. It gets a short code from the
// plane, shows it, and waits until a logged-in user has approved it (R7). With an admission file, the user
// has decided in advance (see JoinWithAdmission). A copy of a disk image asks with its serial number (see ImageEnrollment).
//
// # Secrets
//
// This process creates two secrets: the credential, and a poll secret that lets only this process collect the
// approval. The enrollment request contains only their digests. The short code merely identifies the request to
// the approver. The code appears on the screen but never in a URL, and is useless without a login. The plane's
// answer contains no secret. A third secret is the rest of the long code, which only the screen shows (package join).
//
// # Interruptions
//
// The installation ID, the key for orders and the version directory are created first, each atomically, and a later
// run reuses them. Nothing else is stored until the approval.
//
// If the process ends between the approval and writing the credential, the secret is lost. Because that secret
// was never used, the next approval may replace it (R6, R23). Once the credential is written, the next run
// needs no approval. It only registers the service and waits for the first check-in.
//
// # Without a bundle
//
// To enroll without a bundle, unpack an artifact, put its `.json` and `.json.sig` beside `agentd` as `manifest.json`
// and `manifest.json.sig`, and run `agentd enroll`.
//
// The package knows nothing about terminals, command lines and service registration. It talks to the user
// only through the callbacks in Request.
package enroll

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Request describes the machine that asks to be admitted.
type Request struct {
	SigningKey     machinekey.Public // only for an admission with one-time keys
	InstallationID secret.Text
	AudienceKey    orderformat.AudienceKey // if it is zero, AwaitApproval shows only a short code
	MachineReport  wire.EnrollReport
	// ShowCode shows the code and the URL to a person.
	ShowCode func(wire.EnrollAnswer, join.Code)
	// Noticef reports progress and temporary problems to the person.
	Noticef func(format string, args ...any)
	// NetworkHint, if set, is what JoinWithAdmission suggests when it gets no response from the plane.
	NetworkHint string
}

// ApprovedMachine holds the record and the secret of a newly admitted machine.
type ApprovedMachine struct {
	wire.EnrollPollAnswer
	Secret      secret.Text
	ApproverKey string // the approver's public key if the long code proves it, or ""
}

// AwaitApproval asks for admission and waits until a person has decided or the request has
// expired.
func AwaitApproval(ctx context.Context, p planeclient.Enroller, r Request) (ApprovedMachine, error) {
	cred := secret.New("fm_")
	request := planeclient.ApprovalRequest{InstallationDigest: r.InstallationID.Digest(), CredentialDigest: cred.Digest(),
		Report: r.MachineReport, OnNotice: r.Noticef}
	code := join.NewCode()
	if r.AudienceKey != (orderformat.AudienceKey{}) {
		sealed, err := code.SealAudienceKey(r.AudienceKey)
		if err != nil {
			return ApprovedMachine{}, fmt.Errorf("cannot encrypt the machine's key for transfer: %w", err)
		}
		request.SealedAudienceKey = sealed
	}

	request.ShowCode = func(a wire.EnrollAnswer) {
		var shown join.Code
		shown.LookupPart, _ = wire.NormalizeEnrollCode(a.Code)
		if a.KeepsAudienceKey && request.SealedAudienceKey != nil {
			shown.SecretPart = code.SecretPart
		}
		r.ShowCode(a, shown)
	}

	got, err := planeclient.EnrollAndAwaitApproval(ctx, p, request)
	if errors.Is(err, planeclient.ErrGateTokenRequired) {
		return ApprovedMachine{}, errGateTokenRequired
	}
	if err != nil {
		return ApprovedMachine{}, err
	}

	approved := ApprovedMachine{EnrollPollAnswer: got, Secret: cred}
	if len(got.SealedSignerKey) == 0 {
		return approved, nil
	}

	approved.ApproverKey, err = code.OpenApproverKey(got.SealedSignerKey)
	if err != nil {
		r.Noticef("not adding the approver's key, as sent by the plane, to the signers: %s", err)
	}

	return approved, nil
}

var errGateTokenRequired = fault.New(fault.Refused, wire.CodeUnauthorized, "the plane refused the request: it requires the current gate token").
	WithHint("pass the gate token with --gate-token-file FILE; planed status shows which version of the token is current")

// CredentialDocument returns the credential in the form that credential.Store.Install accepts. `gate` is the gate token
// that the enrollment presented, or nil.
func (a ApprovedMachine) CredentialDocument(planeURL, rootsPEM string, gate *wire.CredentialGate) *wire.Credential {
	return &wire.Credential{Schema: wire.SchemaCredential, MachineID: a.MachineID, Generation: a.CredentialGeneration, Secret: a.Secret.Reveal(),
		Plane: wire.PlaneEndpoint{URL: planeURL, RootsPEM: rootsPEM}, GateToken: gate}
}

// String returns the name and ID of the machine, and never the secret.
func (a ApprovedMachine) String() string { return fmt.Sprintf("%s (%s)", a.MachineName, a.MachineID) }
