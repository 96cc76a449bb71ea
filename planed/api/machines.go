package api

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/redact"
	"fleet.example/fleet/planed/store"
)

func (a *API) view(r *machine.Row) wire.Machine {
	return r.View(a.Policy, a.Store.Epoch(), a.Now())
}

// machines is GET /v1/machines. Machines are ordered by ID.
func (a *API) machines(c *call) error {
	f, err := parseFilter(c.r.URL.Query())
	if err != nil {
		return bad("%s", err)
	}
	if f.Match != "" {
		found, err := a.resolve(c, f)
		if err != nil {
			return err
		}
		return c.answer(wire.Machines{Schema: wire.SchemaMachines, PlaneTime: wire.Time{Time: a.Now()}, GateRefused: a.gateRefused(),
			More: found.more, Machines: found.machines})
	}
	head := wire.Machines{Schema: wire.SchemaMachines, PlaneTime: wire.Time{Time: a.Now()}, GateRefused: a.gateRefused(), Machines: []wire.Machine{}}
	return a.stream(c, head, func(add func(any) error) error {
		return a.Store.EachMachine(c.ctx(), func(r *machine.Row) error {
			m := a.view(r)
			if !f.match(&m) {
				return nil
			}
			return add(m)
		})
	})
}

// stream sends a document whose last field is an array, so that the array is never in memory as a
// whole. head is the document with an empty array. each calls add for every element.
func (a *API) stream(c *call, head any, each func(add func(any) error) error) error {
	start, err := json.Marshal(head)
	if err != nil {
		return err
	}
	h := c.w.Header()
	h["Content-Type"] = jsonType
	h["Cache-Control"] = noStore
	out := bufio.NewWriterSize(c.w, 32<<10)
	out.Write(start[:len(start)-len("]}")])
	sep := ""
	err = each(func(v any) error {
		b, err := json.Marshal(v)
		if err != nil {
			return err
		}
		io.WriteString(out, sep)
		sep = ","
		_, err = out.Write(b)
		return err
	})
	if err != nil {
		// The HTTP status has possibly been sent already. The plane can then report the error only
		// by ending the answer early.
		a.Log.Warn("cannot send a complete list", "error", redact.Addresses(err.Error()))
		panic(http.ErrAbortHandler) // so that the client notices that the list is incomplete
	}
	io.WriteString(out, "]}\n")
	out.Flush()
	return nil
}

// maxCandidates is the maximum number of machines in the answer to an ambiguous name or prefix.
const maxCandidates = 100

// candidates are the machines that match a name or prefix.
type candidates struct {
	machines []wire.Machine
	more     int // how many further machines match
}

func (c *candidates) add(m wire.Machine) {
	if len(c.machines) == maxCandidates {
		c.more++
		return
	}
	c.machines = append(c.machines, m)
}

// resolve finds the machines that match a MACHINE argument of fleet. If the
// argument is a complete ID, only that machine matches. Otherwise, all machines
// with exactly this name match. If there are none, all machines match whose name or
// ID starts with the argument.
func (a *API) resolve(c *call, f filter) (candidates, error) {
	exact, prefix := candidates{machines: []wire.Machine{}}, candidates{machines: []wire.Machine{}}
	if wire.IsMachineID(f.Match) {
		r, err := a.Store.Machine(c.ctx(), f.Match)
		switch {
		case errors.Is(err, store.ErrNotFound):
			return exact, nil
		case err != nil:
			return exact, err
		}
		if m := a.view(r); f.match(&m) {
			exact.add(m)
		}
		return exact, nil
	}
	err := a.Store.EachMachine(c.ctx(), func(r *machine.Row) error {
		isName := r.Name == f.Match
		if !isName && !strings.HasPrefix(r.Name, f.Match) && !strings.HasPrefix(r.ID, f.Match) {
			return nil
		}
		m := a.view(r)
		switch {
		case !f.match(&m):
		case isName:
			exact.add(m)
		default:
			prefix.add(m)
		}
		return nil
	})
	if len(exact.machines) > 0 {
		return exact, err
	}
	return prefix, err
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
	return c.answer(a.view(r))
}

func notFound(err error, id string) error {
	if errors.Is(err, store.ErrNotFound) {
		return &refusal{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "there is no machine " + id}}
	}
	return err
}

// admit is POST /v1/machines. The request contains only digests, so the plane
// cannot leak the secrets.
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
		return bad("the digest must not be the digest of an empty value") // R24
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
	by, err := a.touched(c, req.Touch, wire.AdmitSubject(inst.Hex(), cred.Hex()))
	if err != nil {
		return err
	}
	did, err := a.Store.Admit(c.ctx(), machine.Admission{
		By: by, Installation: inst, Credential: cred, Name: req.Name, Labels: req.Labels,
		Scope: req.Scope, ServiceManager: req.ServiceManager,
	}, a.Now())
	if err != nil {
		return err
	}
	r := did.Row
	return c.answer(wire.AdmitAnswer{Gate: a.gateValue(),
		Machine: r.ID, Generation: r.Credential.Generation, Status: admission(did.Outcome), Name: r.Name, Owner: r.Owner,
	})
}

func admission(o identity.Admission) string {
	switch o {
	case identity.Made:
		return wire.AdmitNew
	case identity.Replaced:
		return wire.AdmitReplaced
	case identity.Same:
		return wire.AdmitSame
	default:
		return wire.AdmitLiving
	}
}

func checkName(name string) error {
	if err := wire.CheckName(name); err != nil {
		return bad("name: %s", err)
	}
	if redact.LooksLikeAddress(name) {
		return bad("%q looks like a network address, which the plane does not store", name)
	}
	return nil
}

func checkLabels(set map[string]string, remove []string) error {
	if len(set) > machine.MaxLabels || len(remove) > machine.MaxLabels {
		return machine.ErrTooManyLabels
	}
	for k, v := range set {
		if wire.CheckName(k) != nil || wire.CheckLabelValue(v) != nil {
			return bad("label %.64q: %s", k, wire.ErrName)
		}
		if redact.LooksLikeAddress(v) {
			return bad("label %s: %q looks like a network address, which the plane does not store", k, v)
		}
	}
	for _, k := range remove {
		if wire.CheckName(k) != nil {
			return bad("label %.64q: %s", k, wire.ErrName)
		}
		if _, ok := set[k]; ok {
			return bad("label %s is both set and removed", k)
		}
	}
	return nil
}

// edit applies a change to the machine in the path.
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

// transfer is POST /v1/machines/{id}/transfer.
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

// maxAge limits older_than_s.
const maxAge = 100 * 365 * 24 * time.Hour

// requestScopes has the scope that a token needs for each kind of request.
var requestScopes = map[string]string{wire.RequestLogs: wire.ScopeLogs, wire.RequestProbe: wire.ScopeLogs, wire.RequestRotate: wire.ScopeRotate}

// ask is POST /v1/machines/{id}/requests.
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
		return bad("lines needs kind logs")
	}
	older := req.OlderThanS
	if !(older >= 0 && older <= maxAge.Seconds()) {
		return bad("older_than_s must be from 0 to %g", maxAge.Seconds())
	}
	if older > 0 && req.Kind != wire.RequestRotate {
		return bad("older_than_s needs kind rotate")
	}
	kind, err := machine.ParseKind(req.CredentialKind)
	switch {
	case err != nil:
		return bad("credential_kind must be %s or %s, not %.64q", wire.KindBearer, wire.KindMTLS, req.CredentialKind)
	case kind != identity.NoKind && req.Kind != wire.RequestRotate:
		return bad("credential_kind needs kind rotate")
	case kind == identity.MutualTLS && a.MTLSURL == "":
		return errNoMTLS
	}
	return a.editAndShow(c, store.Change{Ask: &machine.Wish{Kind: req.Kind, Lines: req.Lines, OlderThan: time.Duration(older * float64(time.Second)), CredentialKind: kind}})
}
