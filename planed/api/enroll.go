package api

import (
	"errors"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
)

func parseDigest(field, s string) (secret.Digest, error) {
	d, err := secret.ParseDigest(s)
	if err != nil || d.IsZero() || d == (secret.Text{}).Digest() { // R24
		return d, badRequestf("%s must be 64 hexadecimal digits, and not the digest of an empty value", field)
	}
	return d, nil
}

// requestEnrollment handles POST /v1/enroll. Anyone can request enrollment, and a flood of requests cannot lock other
// machines out (see package enroll). Nothing is audited until a person approves or denies the request, so
// anonymous callers cannot fill the audit log.
func (a *API) requestEnrollment(c *call) error {
	var req wire.EnrollRequest
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}
	if len(req.SealedAudienceKey) > wire.MaxSealedAudienceKey {
		return badRequestf("sealed_address is longer than %d bytes", wire.MaxSealedAudienceKey)
	}

	now := a.Now()
	r := enroll.Request{Report: enroll.SanitizeReport(req.Report), SealedAudienceKey: req.SealedAudienceKey,
		RequestedAt: now, ExpiresAt: now.Add(enroll.RequestLifetime),
		SourceNetwork: a.loginLimiter.NetworkDigest(c.r.RemoteAddr)}

	var err error
	if r.InstallationDigest, err = parseDigest("installation_digest", req.InstallationDigest); err != nil {
		return err
	}

	if r.CredentialDigest, err = parseDigest("credential_digest", req.CredentialDigest); err != nil {
		return err
	}
	if r.PollSecretDigest, err = parseDigest("poll_digest", req.PollSecretDigest); err != nil {
		return err
	}
	if r.PollSecretDigest == r.CredentialDigest {
		return badRequestf("poll_digest must differ from credential_digest")
	}

	code := ""
	for range 4 { // try again if the code is taken, which is very unlikely among 2^40 codes
		code = enroll.NewCode()
		d, _, _ := enroll.DigestCode(code)
		if err = a.Store.AddEnrollmentRequest(c.ctx(), d, r); !errors.Is(err, store.ErrExists) {
			break
		}
	}
	if err != nil {
		return err
	}

	return c.respond(wire.EnrollAnswer{Code: wire.FormatEnrollCode(code), ApprovalURL: a.currentURL() + wire.PathApprovePage,
		KeepsAudienceKey: len(r.SealedAudienceKey) > 0, ExpiresAt: wire.Time{Time: r.ExpiresAt},
		ExpiresS: enroll.RequestLifetime.Seconds(), PollIntervalS: enroll.PollInterval.Seconds()})
}

// pollEnrollment handles POST /v1/enroll/poll. It returns the same 401 whether the enrollment is expired, denied, already
// used or unknown.
func (a *API) pollEnrollment(c *call) error {
	token, ok := bearerToken(c.r)
	if !ok {
		return errUnauthorized
	}

	p, err := a.Store.PollEnrollment(c.ctx(), token.Digest(), a.Now())
	switch {
	case errors.Is(err, store.ErrNotFound):
		return errUnauthorized
	case err != nil:
		return err
	case p.Machine == "":
		return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollWaiting, PollIntervalS: enroll.PollInterval.Seconds()})
	}

	return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: p.Machine,
		CredentialGeneration: p.CredentialGeneration, MachineName: p.MachineName, Owner: p.Owner,
		SealedSignerKey: p.SealedSigner})
}

// errNoCode is the answer to any code that matches no waiting machine.
var errNoCode = &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: store.ErrNoCode.Error(),
	Hint: "compare your code with the one that the machine shows; a code can be used once and expires after ten minutes"}}

// enrollCodeError converts an error from looking up an enrollment code to an HTTP response.
func enrollCodeError(err error) error {
	if errors.Is(err, store.ErrNoCode) {
		return errNoCode
	}
	if blocked, ok := errors.AsType[*store.TooManyGuessesError](err); ok {
		return &rateLimitError{blocked.Wait, err.Error()}
	}
	if admitted, ok := errors.AsType[*store.AlreadyAdmittedError](err); ok {
		return &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "if the machine lost that credential, run fleet delete " + admitted.Machine + " and approve the same code again"}}
	}

	return err
}

// getEnrollmentByCode handles POST /v1/enrollments/look.
func (a *API) getEnrollmentByCode(c *call, req wire.CodeRequest) error {
	d, normal, _ := enroll.DigestCode(req.Code) // treat an empty or malformed code like any other wrong guess
	r, err := a.Store.LookUpCode(c.ctx(), d, c.requester(), a.Now())
	if err != nil {
		return enrollCodeError(err)
	}
	return c.respond(wire.Enrollment{Schema: wire.SchemaEnrollment, Code: wire.FormatEnrollCode(normal), Unproven: true, Report: r.Report,
		RequestedAt: wire.Time{Time: r.RequestedAt}, ExpiresAt: wire.Time{Time: r.ExpiresAt}, SealedAudienceKey: r.SealedAudienceKey})
}

// approveEnrollment handles POST /v1/enrollments/approve.
func (a *API) approveEnrollment(c *call, req wire.CodeRequest) error {
	d, normal, _ := enroll.DigestCode(req.Code)
	if req.MachineName != "" {
		if err := checkMachineName(req.MachineName); err != nil {
			return err
		}
	}

	if err := checkLabels(req.Labels, nil); err != nil {
		return err
	}
	if len(req.SealedSignerKey) > wire.MaxSealedSigner {
		return badRequestf("sealed_signer is longer than %d bytes", wire.MaxSealedSigner)
	}

	by, err := a.verifyTouchIfRequired(c, req.TouchProof, wire.ApproveTouchSubject(normal))
	if err != nil {
		return err
	}

	return a.decideEnrollment(c, store.EnrollmentDecision{By: by, CodeDigest: d, Approve: true,
		MachineName: req.MachineName, Labels: req.Labels, SealedSigner: req.SealedSignerKey})
}

// denyEnrollment handles POST /v1/enrollments/deny.
func (a *API) denyEnrollment(c *call, req wire.CodeRequest) error {
	d, _, _ := enroll.DigestCode(req.Code)
	if req.MachineName != "" || len(req.Labels) > 0 || req.TouchProof != nil || req.SealedSignerKey != nil {
		return badRequestf("a denial must contain only the code")
	}
	return a.decideEnrollment(c, store.EnrollmentDecision{By: c.requester(), CodeDigest: d})
}

func (a *API) decideEnrollment(c *call, d store.EnrollmentDecision) error {
	d.At = a.Now()
	did, err := a.Store.DecideEnrollment(c.ctx(), d)
	if err != nil {
		return enrollCodeError(err)
	}
	out := wire.Enrolled{Schema: wire.SchemaEnrolled, Status: wire.EnrollDenied, Report: did.Request.Report}
	if d.Approve {
		out.Status, out.Machine, out.Name, out.Owner = admissionOutcomeName(did.Outcome), did.Row.ID, did.Row.Name, did.Row.Owner
	}
	return c.respond(out)
}

// webLinkLifetime is how long an unused link to the web pages is valid.
const webLinkLifetime = 2 * time.Minute

// createSignInLink handles POST /v1/web/links.
func (a *API) createSignInLink(c *call) error {
	link := secret.New("fl_")
	now := a.Now()
	if err := a.Store.CreateSignInLink(c.ctx(), c.requester(), c.principal.LoginKeyFingerprint, link.Digest(), now, now.Add(webLinkLifetime)); err != nil {
		return err
	}
	return c.respond(wire.WebLink{Schema: wire.SchemaWebLink, SignInURL: a.currentURL() + wire.PathSignInPage + "?link=" + link.Reveal(),
		AltPagesURL: a.PagesURL, ExpiresAt: wire.Time{Time: now.Add(webLinkLifetime)}})
}
