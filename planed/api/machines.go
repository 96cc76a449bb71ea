package api

import (
	"errors"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

func (a *API) view(r *machine.Row) wire.Machine {
	return r.View(a.Policy, a.Store.Epoch(), a.Now())
}

// id returns the machine ID in the path of the request.
func (c *call) id() (string, error) {
	id := c.r.PathValue("id")
	if !wire.IsMachineID(id) {
		return "", bad("%.64q is not a machine ID", id)
	}
	return id, nil
}

func (a *API) machine(c *call) error {
	id, err := c.id()
	if err != nil {
		return err
	}

	r, err := a.Store.Machine(c.ctx(), id)
	if err != nil {
		return notFound(err, id)
	}

	m := a.view(r)
	m.SealedAudienceKey = r.SealedAudienceKey()
	a.reportPolling(c, id)
	return c.answer(m)
}

func notFound(err error, id string) error {
	if errors.Is(err, store.ErrNotFound) {
		return &refusal{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "there is no machine " + id}}
	}
	return err
}

// admit handles POST /v1/machines. The request contains only the digests of the machine's credential and
// installation ID, so the plane cannot leak either secret.
func (a *API) admit(c *call, req wire.AdmitRequest) error {
	inst, err := secret.ParseDigest(req.InstallationDigest)
	if err != nil || inst.IsZero() {
		return bad("installation_digest must be 64 hexadecimal digits")
	}

	cred, err := secret.ParseDigest(req.CredentialDigest)
	if err != nil || cred.IsZero() {
		return bad("credential_digest must be 64 hexadecimal digits")
	}
	if cred == (secret.Text{}).Digest() || inst == (secret.Text{}).Digest() {
		return bad("a digest in the request is the SHA-256 of an empty secret") // R24
	}

	if req.Name != "" {
		if err := checkName(req.Name); err != nil {
			return err
		}
	}

	if err := checkLabels(req.Labels, nil); err != nil {
		return err
	}
	if req.Scope != "" && req.Scope != "user" && req.Scope != "system" {
		return bad("scope must be user or system, not %.64q", req.Scope)
	}
	if req.ServiceManager != "" && wire.CheckName(req.ServiceManager) != nil {
		return bad("service_manager: %s", wire.ErrName)
	}

	if req.ExpiresS < 0 || req.ExpiresS > wire.MaxAdmissionLifetime.Seconds() {
		return bad("expires_s must be from 0 to %.0f", wire.MaxAdmissionLifetime.Seconds())
	}

	var expires time.Time
	if req.ExpiresS > 0 {
		expires = a.Now().Add(time.Duration(req.ExpiresS * float64(time.Second)))
	}

	joinToken, err := a.admissionToken(req)
	if err != nil {
		return err
	}

	again, err := a.formerIdentity(req.AgainAs)
	if err != nil {
		return err
	}
	if again != nil && req.ExpiresS != 0 {
		return bad("cannot use again with expires_s")
	}

	by, err := a.touched(c, req.Touch, wire.AdmitSubject(inst.Hex(), cred.Hex()))
	if err != nil {
		return err
	}

	did, err := a.Store.Admit(c.ctx(), machine.Admission{
		By: by, Installation: inst, Credential: cred, Name: req.Name, Labels: req.Labels,
		Scope: req.Scope, ServiceManager: req.ServiceManager, ExpiresAt: expires, JoinToken: joinToken, Again: again,
	}, a.Now())
	if err != nil {
		return err
	}

	r := did.Row
	answer := wire.AdmitAnswer{Machine: r.ID, Generation: r.Credential.Generation, Status: admission(did.Outcome), Name: r.Name, Owner: r.Owner}
	answer.JoinToken = !joinToken.IsZero() && did.Outcome == machinecred.Made
	if !answer.JoinToken {
		answer.Gate = a.gateValue()
	}

	return c.answer(answer)
}

func admission(o machinecred.Admission) string {
	switch o {
	case machinecred.Made:
		return wire.AdmitNew
	case machinecred.Replaced:
		return wire.AdmitReplaced
	case machinecred.Same:
		return wire.AdmitSame
	default:
		return wire.AdmitLiving
	}
}

func checkName(name string) error {
	if err := naming.CheckName(name); err != nil {
		return bad("%s", err)
	}
	return nil
}

func checkLabels(set map[string]string, remove []string) error {
	if len(set) > naming.MaxLabels || len(remove) > naming.MaxLabels {
		return naming.ErrTooManyLabels
	}
	if err := naming.CheckLabels(set); err != nil {
		return bad("%s", err)
	}

	for _, k := range remove {
		if wire.CheckName(k) != nil {
			return bad("label %.64q: %s", k, wire.ErrName)
		}
		if _, ok := set[k]; ok {
			return bad("label %s cannot be both set and removed in one request", k)
		}
	}

	return nil
}

// edit applies a change to the machine named in the request path.
func (a *API) edit(c *call, ch store.Change) (*machine.Row, error) {
	id, err := c.id()
	if err != nil {
		return nil, err
	}

	ch.By, ch.At = c.by(), a.Now()
	if ch.Transfer != nil {
		if ch.By, err = a.vouched(c); err != nil {
			return nil, err
		}
	}

	r, err := a.Store.Edit(c.ctx(), id, ch)
	return r, notFound(err, id)
}

func (a *API) editAndShow(c *call, ch store.Change) error {
	r, err := a.edit(c, ch)
	if err != nil {
		return err
	}
	return c.answer(a.view(r))
}

func (a *API) remove(c *call) error {
	r, err := a.edit(c, store.Change{Delete: true})
	if err != nil {
		return err
	}
	return c.answer(wire.DeleteAnswer{Machine: r.ID, Name: r.Name, At: wire.Time{Time: r.Deleted.At}})
}

func (a *API) rename(c *call, req wire.RenameRequest) error {
	if err := checkName(req.Name); err != nil {
		return err
	}
	return a.editAndShow(c, store.Change{Rename: &req.Name})
}

// transfer handles POST /v1/machines/{id}/transfer.
func (a *API) transfer(c *call, req wire.TransferRequest) error {
	if err := wire.CheckName(req.To); err != nil {
		return bad("to: %s", err)
	}
	return a.editAndShow(c, store.Change{Transfer: &req.To, KeepOrders: req.KeepOrders})
}

func (a *API) label(c *call, req wire.LabelRequest) error {
	if err := checkLabels(req.Set, req.Remove); err != nil {
		return err
	}
	return a.editAndShow(c, store.Change{Label: &store.LabelChange{Set: req.Set, Remove: req.Remove}})
}

// maxAge is the maximum value of the request field "older_than_s".
const maxAge = 100 * 365 * 24 * time.Hour

// requestScopes maps each kind of request to the scope that a token needs for it.
var requestScopes = map[string]string{wire.RequestLogs: wire.ScopeLogs, wire.RequestProbe: wire.ScopeLogs, wire.RequestRotate: wire.ScopeRotate}

// ask handles POST /v1/machines/{id}/requests.
func (a *API) ask(c *call, req wire.AskRequest) error {
	scope, ok := requestScopes[req.Kind]
	if !ok {
		return bad("kind must be probe, logs or rotate, not %.64q", req.Kind)
	}
	if c.who.Kind == "token" && !allowed(&Route{Who: Scoped, Scopes: []string{scope}}, c.who) {
		return errForbidden
	}
	if req.Lines < 0 || req.Lines > wire.MaxLogLines {
		return bad("lines must be from 0 to %d", wire.MaxLogLines)
	}

	if req.Lines > 0 && req.Kind != wire.RequestLogs {
		return bad(`"lines" can be used only if "kind" is "logs"`)
	}

	older := req.OlderThanS
	if !(older >= 0 && older <= maxAge.Seconds()) {
		return bad("older_than_s must be from 0 to %g", maxAge.Seconds())
	}
	if older > 0 && req.Kind != wire.RequestRotate {
		return bad(`"older_than_s" can be used only if "kind" is "rotate"`)
	}

	kind, err := machine.ParseKind(req.CredentialKind)
	switch {
	case err != nil:
		return bad("credential_kind must be %s or %s, not %.64q", wire.KindBearer, wire.KindMTLS, req.CredentialKind)
	case kind != machinecred.NoKind && req.Kind != wire.RequestRotate:
		return bad(`"credential_kind" can be used only if "kind" is "rotate"`)
	case kind == machinecred.MutualTLS && a.MTLSURL == "":
		return errNoMTLS
	}

	return a.editAndShow(c, store.Change{
		Ask: &machine.Request{Kind: req.Kind, Lines: req.Lines, OlderThan: time.Duration(older * float64(time.Second)), CredentialKind: kind},
	})
}
