package api

import (
	"bytes"
	"context"
	"net/http"
	"strconv"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machinecred"
)

// proof is the context key that marks a request as the plane's own self-test (see Present).
type proof struct{}

// pass reports whether the request's gate token or join token is acceptable. It rejects duplicate gate headers,
// because a proxy in front of the plane might validate a different one than the plane does.
func (a *API) pass(rt *Route, c *call) (ok bool, err error) {
	if h := c.r.Header[wire.HeaderGate]; len(h) == 1 {
		c.gate, ok = a.Gate.Judge(h[0])
		if !ok {
			ok, err = a.opensForJoining(rt, c, h[0])
		}
	}

	switch {
	case err != nil, ok && !c.gate.Retiring:
	case c.r.Context().Value(proof{}) != nil:
		c.gate.Retiring = false // do not record a self-test as a use of the old token
	case !ok:
		a.metrics.gateRefused.Inc()
		a.Gate.Refused.Add(a.Now(), a.Policy.Silence())
	}

	return ok, err
}

// retiring updates the metrics when a request uses the old gate token during a rotation. It also records the
// use in the store, unless the handler has already attributed it to a known machine.
func (a *API) retiring(rt *Route, c *call) {
	if c.useAttributed {
		a.metrics.retiringMachine.Inc()
		return
	}
	a.metrics.retiringUnknown.Inc()
	a.Store.CallerUsed(wire.MaterialGate, rt.Path, a.Now())
}

// usedBy attributes a use of the retiring gate token to a machine. Handlers that require a gate token call it
// after they verify the machine's credential. The check-in handler is the exception, because Store.CheckIn records
// the use itself.
func (a *API) usedBy(c *call, id string, s machinecred.Validity) {
	if (!c.gate.Retiring && !c.old) || s == machinecred.Unknown || s == machinecred.Revoked {
		return
	}
	// Do not record a use of the retiring URL here. That is recorded when one of the machine's check-ins reports the
	// URL.
	c.useAttributed = true
	if c.gate.Retiring {
		a.Store.MachineUsed(wire.MaterialGate, id, a.Now())
	}
}

func (a *API) gateValue() *wire.CredentialGate {
	if a.Gate == nil {
		return nil
	}
	v, ok := a.Gate.Value()
	if !ok {
		return nil
	}
	return &v
}

// gateRefused returns how many requests were recently refused because of the gate
// token, or nil if there were none.
func (a *API) gateRefused() *wire.GateRefused {
	if a.Gate == nil {
		return nil
	}
	n, since := a.Gate.Refused.Now(a.Now(), a.Policy.Silence())
	if n == 0 {
		return nil
	}
	return &wire.GateRefused{Requests: n, Since: wire.Time{Time: since}}
}

// material handles GET /v1/material/{kind}/{version}. It needs a working credential, but no gate token, so that a
// machine can reconnect if the gate token was rotated while it was offline. If the requested version is no
// longer available, the answer contains the current version number.
func (a *API) material(c *call) error {
	id, presented := a.caller(c.r)
	s, err := a.Store.Material(c.ctx(), id, presented, a.Now(), a.Policy.MinInterval())
	if err != nil {
		return err
	}
	if s == machinecred.Next {
		a.metrics.confirmed.Inc()
	}

	if err := a.verdict(c, s, id); err != nil {
		return err
	}

	gone := &refusal{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "unknown material"}}
	version, err := strconv.ParseInt(c.r.PathValue("version"), 10, 64)
	if err != nil {
		return gone
	}

	m := a.handedOut(c.r.PathValue("kind"))
	if m.Version != version { // reload, because another replica may already have announced the requested version
		if err := a.refresh(c); err != nil {
			return err
		}
		m = a.handedOut(m.Kind)
	}

	switch {
	case m.Value == "":
		return gone
	case m.Version != version:
		gone.detail.WantMaterial = map[string]int64{m.Kind: m.Version}
		return gone
	}

	return c.answer(m)
}

// handedOut returns the material that machines should hold. Its value is empty if there is none.
func (a *API) handedOut(kind string) wire.Material {
	m := wire.Material{Schema: wire.SchemaMaterial, Kind: kind}
	if now := a.now(kind); now != nil {
		m.Version, m.Value, m.Signature = now.Version, now.Signed.Statement, now.Signed.Signature
	} else if v := a.gateValue(); v != nil && kind == wire.MaterialGate {
		m.Version, m.Value = v.Version, v.Value
	}
	return m
}

// Present is a self-test that reports whether the plane refuses a gate token or host name. "value" is the gate token,
// or empty if the plane has none. Leave "host" empty to test only the token. Present sends the public listener's
// handler a check-in that is malformed on purpose: it lacks the Fleet-Check header. Status 400 therefore means that the
// token and the host name were accepted, and status 401 that one of them was refused.
func Present(ctx context.Context, handler http.Handler, value, host string) (refused bool, err error) {
	r, err := http.NewRequestWithContext(context.WithValue(ctx, proof{}, true), http.MethodPost, wire.PathCheckIn, bytes.NewReader(nil))
	if err != nil {
		return false, err
	}

	r.Host = host
	if value != "" {
		r.Header.Set(wire.HeaderGate, value)
	}

	w := &seen{header: http.Header{}}
	handler.ServeHTTP(w, r)
	switch w.status {
	case http.StatusUnauthorized:
		return true, nil
	case http.StatusBadRequest:
		return false, nil
	}

	return false, &refusal{
		w.status,
		wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane responded to its own test request with status " + strconv.Itoa(w.status)},
	}
}

// seen is an http.ResponseWriter that records the status and discards the body.
type seen struct {
	header http.Header
	status int
}

func (s *seen) Header() http.Header { return s.header }
func (s *seen) Write(b []byte) (int, error) {
	if s.status == 0 {
		s.status = http.StatusOK
	}
	return len(b), nil
}
func (s *seen) WriteHeader(status int) { s.status = status }
