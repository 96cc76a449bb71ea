package api

import (
	"errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

// verifyRightsChange identifies the caller of a request that changes access rights, and verifies the request's signature.
// If the request is unsigned, the store decides whether the caller logged in recently enough. See package
// rightschange.
func (a *API) verifyRightsChange(c *call) (machine.Requester, error) {
	by := c.requester()
	by.RightsProof.NeedsTouch = a.RequireTouch
	by.RightsProof.LoginFingerprint = c.principal.LoginKeyFingerprint
	h := c.r.Header[wire.HeaderSignature]
	if len(h) == 0 {
		return by, nil
	}

	given, err := wire.ParseChangeSignature(h[0])
	if err != nil || len(h) > 1 {
		return by, badRequestf("the header %s is malformed", wire.HeaderSignature)
	}

	path := c.r.URL.EscapedPath()
	s, err := a.loginVerifier.VerifyRightsChange(given, wire.NewAccessChange(c.r.Method, path, c.body), path)
	if err == nil {
		err = a.checkKeyAndUseNonce(c, s)
	}
	if err != nil {
		a.Log.Warn("did not accept the signature for a change of rights", "person", c.principal.Person, "reason", err.Error())
		if isSignatureError(err) {
			err = rightschange.ErrUnsigned
		}
		return by, err
	}

	by.RightsProof.SignerFingerprint, by.RightsProof.Touched = s.Fingerprint, s.SecurityKeyTouched
	return by, nil
}

// isSignatureError reports whether err is a problem with this particular signature, so that a new one might succeed.
func isSignatureError(err error) bool {
	return errors.Is(err, login.ErrNonce) || errors.Is(err, login.ErrKey) || errors.Is(err, login.ErrSignature) ||
		errors.Is(err, login.ErrNoTouch) || errors.Is(err, errOthersKey)
}

var errOthersKey = errors.New("the key belongs to another user")

// checkKeyAndUseNonce checks that the signing key belongs to the caller and is old enough to vouch for changes (see package
// rightschange). It also marks the nonce as used.
func (a *API) checkKeyAndUseNonce(c *call, s login.VerifiedSignature) error {
	owner, key, err := a.Store.KeyOwner(c.ctx(), s.Fingerprint)
	switch {
	case err != nil && !errors.Is(err, store.ErrNotFound):
		return err
	case err != nil || owner != c.principal.Person:
		return errOthersKey
	case a.Now().Before(key.CanAuthorizeAt):
		return &rightschange.KeyTooNewError{Key: key.Fingerprint, ValidFrom: key.CanAuthorizeAt}
	}
	return a.useNonce(c, s)
}

// verifyTouchIfRequired identifies the person who is admitting or approving a machine. If RequireTouch is set, the person
// must also touch a security key, so a stolen login session is not enough to admit a machine.
func (a *API) verifyTouchIfRequired(c *call, t *wire.Touch, subject string) (machine.Requester, error) {
	by := c.requester()
	if !a.RequireTouch {
		return by, nil
	}
	if t == nil {
		return by, errTouchRequired
	}

	s, err := a.loginVerifier.VerifyTouch(*t, subject)
	if err == nil {
		err = a.checkKeyAndUseNonce(c, s)
	}
	if err != nil {
		a.Log.Warn("did not accept the security key's signature for an admission", "person", c.principal.Person, "reason", err.Error())
		if isSignatureError(err) {
			err = errTouchRequired
		}
		return by, err
	}

	by.RightsProof = rightschange.Proof{SignerFingerprint: s.Fingerprint, Touched: s.SecurityKeyTouched, NeedsTouch: true}
	return by, nil
}

// rightsChangeErrorDetail turns an error from package rightschange into a response. Released versions of fleet cannot sign
// changes, so the hint suggests a new login: the signature of a recent login is accepted instead.
func (a *API) rightsChangeErrorDetail(err error) (wire.ErrorDetail, bool) {
	d := wire.ErrorDetail{Code: wire.CodeSignatureRequired, Message: err.Error(), Hint: "fleet login " + printable.ShellCommand(a.currentURL())}
	young := (*rightschange.KeyTooNewError)(nil)
	switch {
	case errors.Is(err, rightschange.ErrUnsigned):
	case errors.Is(err, rightschange.ErrTouchRequired):
		d.Code = wire.CodeTouchRequired
		d.Hint = "load your security key into ssh-agent, and then log in with its public key: fleet login " +
			printable.ShellCommand(a.currentURL()) + " --key ~/.ssh/id_ed25519_sk.pub"
	case errors.As(err, &young):
		d.Code = wire.CodeForbidden // not CodeSignatureRequired, because another signature by this key would not help
		d.Hint = "log in with an older key: fleet login " + printable.ShellCommand(a.currentURL()) + " --key FILE"
	default:
		return d, false
	}

	return d, true
}
