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

func (a *API) machineView(r *machine.Row) wire.Machine {
	return r.View(a.CheckInPolicy, a.Store.Epoch(), a.Now())
}

// pathMachineID returns the machine ID in the path of the request.
func (c *call) pathMachineID() (string, error) {
	id := c.r.PathValue("id")
	if !wire.IsMachineID(id) {
		return "", badRequestf("%.64q is not a machine ID", id)
	}
	return id, nil
}

func (a *API) getMachine(c *call) error {
	id, err := c.pathMachineID()
	if err != nil {
		return err
	}

	r, err := a.Store.Machine(c.ctx(), id)
	if err != nil {
		return wrapMachineNotFound(err, id)
	}

	m := a.machineView(r)
	m.SealedAudienceKey = r.SealedAudienceKey()
	a.setFastPollHeader(c, id)
	return c.respond(m)
}

func wrapMachineNotFound(err error, id string) error {
	if errors.Is(err, store.ErrNotFound) {
		return &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "there is no machine " + id}}
	}
	return err
}

// admitMachine handles POST /v1/machines. The request contains only the digests of the machine's credential and
// installation ID, so the plane cannot leak either secret.
func (a *API) admitMachine(c *call, req wire.AdmitRequest) error {
	inst, err := secret.ParseDigest(req.InstallationDigest)
	if err != nil || inst.IsZero() {
		return badRequestf("installation_digest must be 64 hexadecimal digits")
	}

	cred, err := secret.ParseDigest(req.CredentialDigest)
	if err != nil || cred.IsZero() {
		return badRequestf("credential_digest must be 64 hexadecimal digits")
	}
	if cred == (secret.Text{}).Digest() || inst == (secret.Text{}).Digest() {
		return badRequestf("a digest in the request is the SHA-256 of an empty secret") // R24
	}

	if req.MachineName != "" {
		if err := checkMachineName(req.MachineName); err != nil {
			return err
		}
	}

	if err := checkLabels(req.Labels, nil); err != nil {
		return err
	}
	if req.InstallScope != "" && req.InstallScope != "user" && req.InstallScope != "system" {
		return badRequestf("scope must be user or system, not %.64q", req.InstallScope)
	}
	if req.ServiceManager != "" && wire.CheckName(req.ServiceManager) != nil {
		return badRequestf("service_manager: %s", wire.ErrName)
	}

	if req.AdmissionExpiresS < 0 || req.AdmissionExpiresS > wire.MaxAdmissionLifetime.Seconds() {
		return badRequestf("expires_s must be from 0 to %.0f", wire.MaxAdmissionLifetime.Seconds())
	}

	var expires time.Time
	if req.AdmissionExpiresS > 0 {
		expires = a.Now().Add(time.Duration(req.AdmissionExpiresS * float64(time.Second)))
	}

	joinToken, err := a.joinTokenDigest(req)
	if err != nil {
		return err
	}

	again, err := a.parseFormerIdentity(req.AgainAs)
	if err != nil {
		return err
	}
	if again != nil && req.AdmissionExpiresS != 0 {
		return badRequestf("cannot use again with expires_s")
	}

	by, err := a.verifyTouchIfRequired(c, req.TouchProof, wire.AdmitTouchSubject(inst.Hex(), cred.Hex()))
	if err != nil {
		return err
	}

	did, err := a.Store.Admit(c.ctx(), machine.Admission{
		By: by, Installation: inst, CredentialDigest: cred, Name: req.MachineName, Labels: req.Labels,
		NeedsFreeName: c.r.URL.Query().Get(wire.QueryFreeName) == "true",
		InstallScope:  req.InstallScope, ServiceManager: req.ServiceManager, AdvanceExpiresAt: expires, JoinToken: joinToken, FormerIdentity: again,
	}, a.Now())
	if err != nil {
		return err
	}

	r := did.Row
	answer := wire.AdmitAnswer{Machine: r.ID, CredentialGeneration: r.Credential.Generation,
		Status: admissionOutcomeName(did.Outcome), MachineName: r.Name, Owner: r.Owner}
	answer.JoinTokenAccepted = !joinToken.IsZero() && did.Outcome == machinecred.AdmitNew
	if !answer.JoinTokenAccepted {
		answer.GateToken = a.targetGateToken()
	}

	return c.respond(answer)
}

func admissionOutcomeName(o machinecred.AdmitOutcome) string {
	switch o {
	case machinecred.AdmitNew:
		return wire.AdmitNew
	case machinecred.AdmitReplaced:
		return wire.AdmitReplaced
	case machinecred.AdmitUnchanged:
		return wire.AdmitSame
	default:
		return wire.AdmitAlreadyActive
	}
}

func checkMachineName(name string) error {
	if err := naming.CheckName(name); err != nil {
		return badRequestf("%s", err)
	}
	return nil
}

func checkLabels(set map[string]string, remove []string) error {
	if len(set) > naming.MaxLabels || len(remove) > naming.MaxLabels {
		return naming.ErrTooManyLabels
	}
	if err := naming.CheckLabels(set); err != nil {
		return badRequestf("%s", err)
	}

	for _, k := range remove {
		if wire.CheckName(k) != nil {
			return badRequestf("label %.64q: %s", k, wire.ErrName)
		}
		if _, ok := set[k]; ok {
			return badRequestf("label %s cannot be both set and removed in one request", k)
		}
	}

	return nil
}

// editMachine applies a change to the machine named in the request path.
func (a *API) editMachine(c *call, ch store.MachineChange) (*machine.Row, error) {
	id, err := c.pathMachineID()
	if err != nil {
		return nil, err
	}

	ch.By, ch.At = c.requester(), a.Now()
	if ch.TransferTo != nil {
		if ch.By, err = a.verifyRightsChange(c); err != nil {
			return nil, err
		}
	}

	r, err := a.Store.EditMachine(c.ctx(), id, ch)
	return r, wrapMachineNotFound(err, id)
}

func (a *API) editAndRespond(c *call, ch store.MachineChange) error {
	r, err := a.editMachine(c, ch)
	if err != nil {
		return err
	}
	return c.respond(a.machineView(r))
}

func (a *API) deleteMachine(c *call) error {
	r, err := a.editMachine(c, store.MachineChange{Delete: true})
	if err != nil {
		return err
	}
	return c.respond(wire.DeleteAnswer{Machine: r.ID, Name: r.Name, At: wire.Time{Time: r.Deleted.At}})
}

func (a *API) renameMachine(c *call, req wire.RenameRequest) error {
	if err := checkMachineName(req.Name); err != nil {
		return err
	}
	return a.editAndRespond(c, store.MachineChange{NewName: &req.Name})
}

// transferMachine handles POST /v1/machines/{id}/transfer.
func (a *API) transferMachine(c *call, req wire.TransferRequest) error {
	if err := wire.CheckName(req.ToOwner); err != nil {
		return badRequestf("to: %s", err)
	}
	return a.editAndRespond(c, store.MachineChange{TransferTo: &req.ToOwner, KeepOrdersOnTransfer: req.KeepWaitingOrders})
}

func (a *API) labelMachine(c *call, req wire.LabelRequest) error {
	if err := checkLabels(req.Set, req.RemoveKeys); err != nil {
		return err
	}
	return a.editAndRespond(c, store.MachineChange{Label: &store.LabelChange{Set: req.Set, Remove: req.RemoveKeys}})
}

// maxOlderThan is the maximum value of the request field "older_than_s".
const maxOlderThan = 100 * 365 * 24 * time.Hour

// requestScopes maps each kind of request to the scope that a token needs for it.
var requestScopes = map[string]string{wire.RequestLogs: wire.ScopeLogs, wire.RequestProbe: wire.ScopeLogs, wire.RequestRotate: wire.ScopeRotate}

// requestMachineAction handles POST /v1/machines/{id}/requests.
func (a *API) requestMachineAction(c *call, req wire.AskRequest) error {
	scope, ok := requestScopes[req.Kind]
	if !ok {
		return badRequestf("kind must be probe, logs or rotate, not %.64q", req.Kind)
	}
	if c.principal.Kind == "token" && !mayUseRoute(&Route{Caller: Scoped, Scopes: []string{scope}}, c.principal) {
		return errForbidden
	}
	if req.LogLines < 0 || req.LogLines > wire.MaxLogLines {
		return badRequestf("lines must be from 0 to %d", wire.MaxLogLines)
	}

	if req.LogLines > 0 && req.Kind != wire.RequestLogs {
		return badRequestf(`"lines" can be used only if "kind" is "logs"`)
	}

	older := req.RotateOlderThanS
	if !(older >= 0 && older <= maxOlderThan.Seconds()) {
		return badRequestf("older_than_s must be from 0 to %g", maxOlderThan.Seconds())
	}
	if older > 0 && req.Kind != wire.RequestRotate {
		return badRequestf(`"older_than_s" can be used only if "kind" is "rotate"`)
	}

	kind, err := machine.ParseCredentialKind(req.CredentialKind)
	switch {
	case err != nil:
		return badRequestf("credential_kind must be %s or %s, not %.64q", wire.KindBearer, wire.KindMTLS, req.CredentialKind)
	case kind != machinecred.NoKind && req.Kind != wire.RequestRotate:
		return badRequestf(`"credential_kind" can be used only if "kind" is "rotate"`)
	case kind == machinecred.MutualTLS && a.MTLSURL == "":
		return errNoMTLS
	}

	return a.editAndRespond(c, store.MachineChange{
		Request: &machine.Request{Kind: req.Kind, LogLines: req.LogLines,
			RotateIfOlderThan: time.Duration(older * float64(time.Second)), TargetCredentialKind: kind},
	})
}
