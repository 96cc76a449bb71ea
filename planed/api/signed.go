package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/signedconfig"
	"fleet.example/fleet/planed/store"
)

// currentURL returns the current URL of the plane.
func (a *API) currentURL() string {
	if a.RotatableURL == nil {
		return a.URL
	}
	return a.RotatableURL.Advertised()
}

// allPlaneURLs returns the current, former and upcoming URLs of the plane.
func (a *API) allPlaneURLs() []string {
	if a.RotatableURL == nil {
		return []string{a.URL}
	}
	return a.RotatableURL.All()
}

// isOwnURL reports whether a URL belongs to this plane. Machines that use mutual TLS may use any of the plane's
// host names with the port of MTLSURL.
func (a *API) isOwnURL(at string) bool {
	own := a.allPlaneURLs()
	if at == a.currentURL() || slices.Contains(own, at) {
		return true
	}

	mtls, err := url.Parse(a.MTLSURL)
	if a.MTLSURL == "" || err != nil {
		return false
	}

	return at == a.MTLSURL || slices.ContainsFunc(own, func(plane string) bool {
		listener, err := wire.NormalizePlaneURL("https://" + net.JoinHostPort(wire.URLHostname(plane), cmp.Or(mtls.Port(), "443")))
		return err == nil && at == listener
	})
}

// signedSettingTarget returns the current state of the signed material of the given kind (URL or trust roots), or nil.
func (a *API) signedSettingTarget(kind string) *signedconfig.Target {
	switch {
	case kind == wire.MaterialURL && a.RotatableURL != nil:
		return a.RotatableURL.Target()
	case kind == wire.MaterialTrust && a.TrustRoots != nil:
		return a.TrustRoots.Target()
	}
	return nil
}

// checkHostAndNoteRetiring reports whether the request was sent to a URL that the plane accepts.
func (a *API) checkHostAndNoteRetiring(c *call) bool {
	retiring, refused := a.RotatableURL.HostRetirementStatus(c.r.Host)
	c.usedRetiringURL = retiring && !refused && c.r.Context().Value(selfTestKey{}) == nil
	return !refused
}

// verifyRotationStatement parses and validates the signed statement in a rotation request. This validation only gives the user
// early feedback. Security does not depend on it, because machines verify every statement themselves.
func (a *API) verifyRotationStatement(c *call, kind string, req wire.RotationRequest) (*rotation.SignedValue, error) {
	given := rotation.SignedStatement{Statement: req.Statement, Signature: req.Signature}
	if kind == wire.MaterialGate || req.Action == wire.RotationLeave {
		if !given.IsZero() {
			return nil, badRequestf("this request must not contain a signed statement")
		}
		return nil, nil
	}

	if req.Drill {
		return nil, badRequestf("the plane's URL and trust roots cannot be rotated in a drill")
	}

	if given.IsZero() {
		if req.Action == wire.RotationAbort {
			return nil, nil
		}
		return nil, &httpError{http.StatusBadRequest, wire.ErrorDetail{Code: wire.CodeBadRequest, Message: rotation.ErrUnsigned.Error()}}
	}

	if len(given.Statement) > wire.MaxStatement || len(given.Signature) > wire.MaxStatement {
		return nil, errTooLarge
	}

	st, signing, err := signedconfig.ParseStatement(kind, given)
	if err != nil {
		return nil, badRequestf("%s", err)
	}

	if req.Action == wire.RotationStart {
		// Validate the statement's value only for a new rotation. If one is already running, this request sets no new
		// value.
		s, err := a.Store.RotationState(c.ctx(), kind)
		if err != nil {
			return nil, err
		}
		if !s.Running() {
			if err := a.checkNewURLOrRoots(s, st); err != nil {
				return nil, conflictf("cannot use the signed statement: %s", err)
			}
		}
	}

	key, err := login.VerifySignature(wire.NamespaceMaterial, given.Statement, given.Signature)
	if err != nil {
		return nil, badRequestf("cannot use the signed statement: %s", err)
	}

	person, k, err := a.Store.KeyOwner(c.ctx(), key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return nil, conflictf("the statement is signed with the key %s, which does not belong to any user of this plane", key)
	case err != nil:
		return nil, err
	case a.Now().Before(k.CanAuthorizeAt):
		return nil, &rightschange.KeyTooNewError{Key: key, ValidFrom: k.CanAuthorizeAt}
	case person == c.principal.Person: // the key is the caller's, and controlRotation has already checked that the caller is an owner
		return &signing, nil
	}

	// The key must belong to an owner. Otherwise, another person who has stolen the session of an
	// owner could change the URL or the trust roots.
	all, _, err := a.Store.Persons(c.ctx(), a.Now())
	if err == nil && !slices.ContainsFunc(all, func(p store.PersonInfo) bool { return p.Name == person && p.Role == wire.RoleOwner }) {
		err = conflictf("the key that signed the statement belongs to %[2]s, who is not an owner (key: %[1]s)", key, person)
	}

	return &signing, err
}

func (a *API) checkNewURLOrRoots(s rotation.State, st *wire.MaterialStatement) error {
	if st.Kind == wire.MaterialURL {
		return a.RotatableURL.CheckRotation(st)
	}
	return a.TrustRoots.CheckRotation(s, st)
}

func conflictf(format string, args ...any) error {
	return &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: fmt.Sprintf(format, args...)}}
}

// highestSettingVersionSeen returns the highest version of signed material that a machine has reported. A compromised machine
// can report any version, so the result is capped below wire.MaxStatementVersion, which leaves room to sign the next
// version.
func (a *API) highestSettingVersionSeen(ctx context.Context, kind string) (high int64, err error) {
	most := wire.MaxStatementVersion(a.Now()) - 1
	_, err = a.Store.TallyMachinesByVersion(ctx, kind, func(version int64) bool {
		high = max(high, min(version, most))
		return true
	}, nil)
	return high, err
}

// addNextStatementInputs adds the values that a person needs to sign the next statement.
func (a *API) addNextStatementInputs(doc *wire.MaterialRotation, s rotation.State, reported int64) {
	value := func(g rotation.SignedStatement) string {
		if st, _, err := signedconfig.ParseStatement(doc.Kind, g); err == nil {
			return st.URLOrRoots()
		}
		return ""
	}

	doc.NextVersion, doc.PlaneURLs = max(s.HighestVersion, reported)+1, a.allPlaneURLs()
	doc.Value = a.storedURLOrRoot(doc.Kind, s)
	if r := s.Run; r != nil {
		doc.FromValue, doc.ToValue = value(r.FromSigned), value(r.ToSigned)
		if doc.FromValue == "" && s.Running() {
			doc.FromValue = doc.Value // the old value has no signed statement, but during the rotation it is still the one in use
		}
	}
}

// storedURLOrRoot returns the URL or trust roots stored in the plane's data directory. The value changes when a rotation
// ends.
func (a *API) storedURLOrRoot(kind string, s rotation.State) string {
	if kind == wire.MaterialURL {
		return a.RotatableURL.InPlaneFile()
	}
	return a.TrustRoots.RootPEMInUse(s)
}
