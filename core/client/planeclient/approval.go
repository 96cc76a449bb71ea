package planeclient

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Enroller is the part of Client that EnrollAndAwaitApproval uses.
type Enroller interface {
	Enroll(ctx context.Context, r wire.EnrollRequest) (wire.EnrollAnswer, error)
	// PollEnroll returns an error with the code wire.CodeUnauthorized if the request ended without
	// approval.
	PollEnroll(ctx context.Context, poll secret.Text) (wire.EnrollPollAnswer, error)
}

// ErrGateTokenRequired means that the plane refused the enrollment request because the gate token is
// missing or wrong.
var ErrGateTokenRequired = errors.New("the plane does not accept enrollment requests without its gate token")

// ApprovalRequest asks a person to admit a machine.
type ApprovalRequest struct {
	InstallationDigest, CredentialDigest secret.Digest
	Report                               wire.EnrollReport
	SealedAudienceKey                    []byte // see wire.EnrollRequest
	// ShowCode displays the approval code to a person.
	ShowCode func(wire.EnrollAnswer)
	// OnNotice tells the person about problems while EnrollAndAwaitApproval waits.
	OnNotice func(format string, args ...any)
}

const (
	// The plane chooses how often to poll and how long the request is valid. The client clamps both values to
	// these limits.
	minPollInterval    = time.Second
	maxPollInterval    = time.Minute
	maxRequestLifetime = time.Hour
	// ApprovalGracePeriod is how long EnrollAndAwaitApproval keeps polling after the request expires, to allow for clock
	// skew and a late response.
	ApprovalGracePeriod = 30 * time.Second
)

// EnrollAndAwaitApproval sends an enrollment request and waits until a person has approved or denied it, or until the
// request has expired.
func EnrollAndAwaitApproval(ctx context.Context, p Enroller, r ApprovalRequest) (wire.EnrollPollAnswer, error) {
	poll := secret.New("fp_")
	a, err := p.Enroll(ctx, wire.EnrollRequest{InstallationDigest: r.InstallationDigest.Hex(), CredentialDigest: r.CredentialDigest.Hex(),
		PollSecretDigest: poll.Digest().Hex(), Report: r.Report, SealedAudienceKey: r.SealedAudienceKey})
	if err != nil && fault.Of(err).Code == wire.CodeUnauthorized {
		return wire.EnrollPollAnswer{}, ErrGateTokenRequired
	}
	if err != nil {
		return wire.EnrollPollAnswer{}, err
	}

	r.ShowCode(a)
	lifetime := min(time.Duration(a.ExpiresS*float64(time.Second)), maxRequestLifetime)
	ctx, cancel := context.WithTimeoutCause(ctx, lifetime+ApprovalGracePeriod, errApprovalTimeout)
	defer cancel()

	interval := clampPollInterval(a.PollIntervalS)
	failed := false // the last poll got no response
	for {
		select {
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), errApprovalTimeout) {
				return wire.EnrollPollAnswer{}, errApprovalTimeout
			}
			return wire.EnrollPollAnswer{}, ctx.Err()
		case <-time.After(interval):
		}

		got, err := p.PollEnroll(ctx, poll)
		var f *fault.Error
		switch {
		case err == nil && got.Status == wire.EnrollApproved:
			if !wire.IsMachineID(got.MachineID) || got.CredentialGeneration < 1 {
				return wire.EnrollPollAnswer{}, errors.New("the plane approved the request but did not return a valid machine")
			}
			return got, nil
		case err == nil:
			failed = false
			if got.PollIntervalS > 0 {
				interval = clampPollInterval(got.PollIntervalS)
			}
		case ctx.Err() != nil:
		case errors.As(err, &f) && f.Code == wire.CodeUnauthorized && failed:
			return wire.EnrollPollAnswer{}, errDeniedOrExpired.WithHint(
				"a response from the plane was lost; run this command again and approve the new code, even if the machine was already approved")
		case errors.As(err, &f) && f.Code == wire.CodeUnauthorized:
			return wire.EnrollPollAnswer{}, errDeniedOrExpired
		default:
			if !failed {
				r.OnNotice("%s; trying again", err)
			}
			failed = true
		}
	}
}

func clampPollInterval(s float64) time.Duration {
	return min(max(time.Duration(s*float64(time.Second)), minPollInterval), maxPollInterval)
}

// The plane does not say whether a request was denied or has expired, so errDeniedOrExpired covers both.
var (
	errDeniedOrExpired = fault.New(fault.NeedPerson, "not_approved", "the enrollment request was refused or has expired").
				WithHint("run this command again to get a new code")
	errApprovalTimeout = fault.New(fault.NeedPerson, "not_approved", "the machine was not approved in time").
				WithHint("run this command again to get a new code")
)
