package api

import (
	"bytes"
	"context"
	"net/http"
	"strconv"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machinecred"
)

// selfTestKey is the context key that marks a request as the plane's own self-test (see SelfTestGate).
type selfTestKey struct{}

// passesGate reports whether the request's gate token or join token is acceptable. It rejects duplicate gate headers,
// because a proxy in front of the plane might validate a different one than the plane does.
func (a *API) passesGate(rt *Route, c *call) (ok bool, err error) {
	if h := c.r.Header[wire.HeaderGate]; len(h) == 1 {
		c.gateTokenUse, ok = a.Gate.Verify(h[0])
		if !ok {
			ok, err = a.acceptsJoinToken(rt, c, h[0])
		}
	}

	switch {
	case err != nil, ok && !c.gateTokenUse.Retiring:
	case c.r.Context().Value(selfTestKey{}) != nil:
		c.gateTokenUse.Retiring = false // do not record a self-test as a use of the old token
	case !ok:
		a.metrics.gateRefused.Inc()
		a.Gate.Refusals.Add(a.Now(), a.CheckInPolicy.AbsenceTimeout())
	}

	return ok, err
}

// recordRetiringGateUse updates the metrics when a request uses the old gate token during a rotation. It also records the
// use in the store, unless the handler has already attributed it to a known machine.
func (a *API) recordRetiringGateUse(rt *Route, c *call) {
	if c.retiringUseAttributed {
		a.metrics.retiringGateMachineUses.Inc()
		return
	}
	a.metrics.retiringGateUnknownUses.Inc()
	a.Store.RecordRetiringUseByPath(wire.MaterialGate, rt.Path, a.Now())
}

// attributeRetiringUse attributes a use of the retiring gate token to a machine. Handlers that require a gate token call it
// after they verify the machine's credential. The check-in handler is the exception, because Store.CheckIn records
// the use itself.
func (a *API) attributeRetiringUse(c *call, id string, s machinecred.Validity) {
	usedRetiring := c.gateTokenUse.Retiring || c.usedRetiringURL
	if !usedRetiring || s == machinecred.Unknown || s == machinecred.Revoked {
		return
	}
	// Do not record a use of the retiring URL here. That is recorded when one of the machine's check-ins reports the
	// URL.
	c.retiringUseAttributed = true
	if c.gateTokenUse.Retiring {
		a.Store.RecordRetiringUse(wire.MaterialGate, id, a.Now())
	}
}

func (a *API) targetGateToken() *wire.CredentialGate {
	if a.Gate == nil {
		return nil
	}
	v, ok := a.Gate.TargetToken()
	if !ok {
		return nil
	}
	return &v
}

// recentGateRefusals returns how many requests were recently refused because of the gate
// token, or nil if there were none.
func (a *API) recentGateRefusals() *wire.GateRefused {
	if a.Gate == nil {
		return nil
	}
	n, since := a.Gate.Refusals.Recent(a.Now(), a.CheckInPolicy.AbsenceTimeout())
	if n == 0 {
		return nil
	}
	return &wire.GateRefused{Requests: n, Since: wire.Time{Time: since}}
}

// getMaterial handles GET /v1/material/{kind}/{version}. It needs a working credential, but no gate token, so that a
// machine can reconnect if the gate token was rotated while it was offline. If the requested version is no
// longer available, the answer contains the current version number.
func (a *API) getMaterial(c *call) error {
	id, presented := a.identifyMachine(c.r)
	s, err := a.Store.AuthenticateFetch(c.ctx(), id, presented, a.Now(), a.CheckInPolicy.MinInterval())
	if err != nil {
		return err
	}
	if s == machinecred.Next {
		a.metrics.credRotationsConfirmed.Inc()
	}

	if err := a.refuseAndNoteOutdated(c, s, id); err != nil {
		return err
	}

	gone := &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "unknown material"}}
	version, err := strconv.ParseInt(c.r.PathValue("version"), 10, 64)
	if err != nil {
		return gone
	}

	m := a.currentMaterial(c.r.PathValue("kind"))
	if m.Version != version { // reload, because another replica may already have announced the requested version
		if err := a.refreshSharedSettings(c); err != nil {
			return err
		}
		m = a.currentMaterial(m.Kind)
	}

	switch {
	case m.Value == "":
		return gone
	case m.Version != version:
		gone.detail.WantMaterialVersions = map[string]int64{m.Kind: m.Version}
		return gone
	}

	return c.respond(m)
}

// currentMaterial returns the material that machines should hold. Its value is empty if there is none.
func (a *API) currentMaterial(kind string) wire.Material {
	m := wire.Material{Schema: wire.SchemaMaterial, Kind: kind}
	if now := a.signedSettingTarget(kind); now != nil {
		m.Version, m.Value, m.Signature = now.Version, now.Statement.Statement, now.Statement.Signature
	} else if v := a.targetGateToken(); v != nil && kind == wire.MaterialGate {
		m.Version, m.Value = v.Version, v.Value
	}
	return m
}

// SelfTestGate is a self-test that reports whether the plane refuses a gate token or host name. "value" is the gate token,
// or empty if the plane has none. Leave "host" empty to test only the token. SelfTestGate sends the public listener's
// handler a check-in that is malformed on purpose: it lacks the Fleet-Check header. Status 400 therefore means that the
// token and the host name were accepted, and status 401 that one of them was refused.
func SelfTestGate(ctx context.Context, handler http.Handler, value, host string) (refused bool, err error) {
	r, err := http.NewRequestWithContext(context.WithValue(ctx, selfTestKey{}, true), http.MethodPost, wire.PathCheckIn, bytes.NewReader(nil))
	if err != nil {
		return false, err
	}

	r.Host = host
	if value != "" {
		r.Header.Set(wire.HeaderGate, value)
	}

	w := &statusRecorder{header: http.Header{}}
	handler.ServeHTTP(w, r)
	switch w.status {
	case http.StatusUnauthorized:
		return true, nil
	case http.StatusBadRequest:
		return false, nil
	}

	return false, &httpError{
		w.status,
		wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane responded to its own test request with status " + strconv.Itoa(w.status)},
	}
}

// statusRecorder is an http.ResponseWriter that records the status and discards the body.
type statusRecorder struct {
	header http.Header
	status int
}

func (s *statusRecorder) Header() http.Header { return s.header }
func (s *statusRecorder) Write(b []byte) (int, error) {
	if s.status == 0 {
		s.status = http.StatusOK
	}
	return len(b), nil
}
func (s *statusRecorder) WriteHeader(status int) { s.status = status }
