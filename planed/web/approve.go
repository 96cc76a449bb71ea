package web

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// showCodeForm handles GET /approve.
func (p *Pages) showCodeForm(w http.ResponseWriter, _ *http.Request, v visitor) {
	p.render(w, http.StatusOK, page{Title: "Approve a machine", Person: v.Person, Token: p.formToken(v), Form: "code"})
}

// showCodeError explains why a code did not work. Used, expired, refused and unknown
// codes look the same (R7).
func (p *Pages) showCodeError(w http.ResponseWriter, v visitor, err error) {
	out := page{Title: "Approve a machine", Person: v.Person, Token: p.formToken(v), Form: "code", Bad: true}
	status := http.StatusServiceUnavailable
	var blocked *store.TooManyGuessesError

	var living *store.AlreadyAdmittedError
	switch {
	case errors.Is(err, store.ErrNoCode):
		status, out.Message = http.StatusNotFound, "No machine is waiting with this code. Compare it with the code on the machine. A code can be used once and expires after ten minutes."
	case errors.As(err, &blocked):
		status = http.StatusTooManyRequests
		minutes := int((blocked.Wait + time.Minute - 1) / time.Minute)
		w.Header().Set("Retry-After", strconv.Itoa(60*minutes))
		out.Message = "Too many wrong codes. Try again in " + strconv.Itoa(minutes) + " min."
	case errors.As(err, &living):
		status, out.Message = http.StatusConflict, "This installation is already admitted as "+living.Machine+
			", and its credential works. If the machine lost that credential, delete the machine first: fleet delete "+living.Machine
	case errors.Is(err, store.ErrSessionEnded):
		p.showSignedOut(w, http.StatusUnauthorized)
		return
	case errors.Is(err, machine.ErrNotYours):
		status, out.Message = http.StatusForbidden, "This installation belongs to another user."
	default:
		p.Log.Error("cannot look up a code", "error", err.Error())
		out.Message = "The plane is temporarily unavailable. Try again later."
	}

	p.render(w, status, out)
}

// handleLook handles POST /approve/look.
func (p *Pages) handleLook(w http.ResponseWriter, r *http.Request, v visitor) {
	p.showReview(w, r, v, nil)
}

// showReview shows the waiting machine. If the submitted form was invalid, it also shows the error.
func (p *Pages) showReview(w http.ResponseWriter, r *http.Request, v visitor, wrong error) {
	d, normal, _ := enroll.DigestCode(r.PostFormValue("code"))
	req, err := p.Store.LookUpCode(r.Context(), d, v.actor(), p.Now())
	if err != nil {
		p.showCodeError(w, v, err)
		return
	}

	left := int((req.ExpiresAt.Sub(p.Now()) + time.Minute - 1) / time.Minute)
	status, out := http.StatusOK, page{
		Title:   "Is this your machine?",
		Person:  v.Person,
		Token:   p.formToken(v),
		Form:    "review",
		Code:    wire.FormatEnrollCode(normal),
		Report:  req.Report,
		Expires: strconv.Itoa(left),
		Touch:   p.RequireTouch,
		Name:    r.PostFormValue("name"),
		Labels:  r.PostFormValue("labels"),
	}

	if wrong != nil {
		status, out.Bad, out.Message = http.StatusBadRequest, true, "The machine is not approved yet: "+wrong.Error()+"."
	}
	p.render(w, status, out)
}

// handleDecide handles POST /approve/decide.
func (p *Pages) handleDecide(w http.ResponseWriter, r *http.Request, v visitor) {
	d, normal, _ := enroll.DigestCode(r.PostFormValue("code"))
	dec := store.Decision{By: v.actor(), At: p.Now(), Code: d, Approve: r.PostFormValue("decision") == "approve"}
	done := page{
		Title:   "Denied",
		Person:  v.Person,
		Token:   p.formToken(v),
		Form:    "code",
		Message: "The machine was denied. It is told only that its request was denied or has expired.",
	}

	switch {
	case !dec.Approve && r.PostFormValue("decision") != "deny":
		p.render(w, http.StatusBadRequest, page{
			Title:   "Approve a machine",
			Person:  v.Person,
			Token:   p.formToken(v),
			Form:    "code",
			Bad:     true,
			Message: "Choose approve or deny.",
		})
		return
	case dec.Approve && p.RequireTouch:
		p.render(w, http.StatusForbidden, page{Title: "Approve a machine", Person: v.Person, Token: p.formToken(v), Form: "code", Bad: true,
			Message: "This plane requires a touch of your security key, which this page cannot request. Run: fleet approve " + wire.FormatEnrollCode(normal)})
		return
	case dec.Approve:
		var err error
		if dec.Name, dec.Labels, err = nameAndLabels(r); err != nil {
			p.showReview(w, r, v, err)
			return
		}
	}

	if p.DecisionDelay != nil {
		if wait := p.DecisionDelay(v.session, v.Principal); wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
			p.render(w, http.StatusTooManyRequests, page{Title: "Approve a machine", Person: v.Person, Token: p.formToken(v), Form: "code", Bad: true,
				Message: "You have made too many changes. Try again later."})
			return
		}
	}

	did, err := p.Store.Decide(r.Context(), dec)
	if err != nil {
		p.showCodeError(w, v, err)
		return
	}

	if dec.Approve {
		done.Title, done.Machine = "Admitted", did.Row.ID
		done.Message = "The machine is admitted and belongs to you. It will connect within seconds."
		if len(did.Request.SealedAudienceKey) > 0 {
			done.Message += " Before you send its first order, run the fleet host audience command that the machine prints. It accepts orders only from the signers in its bundle."
		}
		if p.nameIsTaken(r, did.Row) {
			done.Message += " Another machine also has the name " + did.Row.Name +
				". Delete that machine, or rename the new one: fleet rename " + did.Row.ID + " NAME"
		}
	}

	p.render(w, http.StatusOK, done)
}

// nameAndLabels reads the machine's name and labels from the approval form.
func nameAndLabels(r *http.Request) (name string, labels map[string]string, err error) {
	if name = strings.TrimSpace(r.PostFormValue("name")); name != "" {
		if err := naming.CheckName(name); err != nil {
			return "", nil, err
		}
	}

	labels = map[string]string{}
	for pair := range strings.FieldsSeq(strings.ReplaceAll(r.PostFormValue("labels"), ",", " ")) {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return "", nil, fmt.Errorf("the label %.64q must have the form KEY=VALUE", pair)
		}
		labels[key] = value
	}

	return name, labels, naming.CheckLabels(labels)
}

// nameIsTaken reports whether another machine has the same name.
func (p *Pages) nameIsTaken(r *http.Request, row *machine.Row) bool {
	found, _ := p.Store.FindMachines(r.Context(), p.withPolicy(store.Selection{Name: row.Name}), wire.MachineSortKey{}, 2)
	return row.Name != "" && len(found) > 1
}
