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

// showApprovalCodeForm handles GET /approve.
func (p *Pages) showApprovalCodeForm(w http.ResponseWriter, _ *http.Request, v signedInUser) {
	p.render(w, http.StatusOK, pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code"})
}

// showApprovalError explains why a code did not work. Used, expired, refused and unknown
// codes look the same (R7).
func (p *Pages) showApprovalError(w http.ResponseWriter, v signedInUser, err error) {
	out := pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code", Bad: true}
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
		p.showSignInHelp(w, http.StatusUnauthorized)
		return
	case errors.Is(err, machine.ErrNotYours):
		status, out.Message = http.StatusForbidden, "This installation belongs to another user."
	default:
		p.Log.Error("cannot look up a code", "error", err.Error())
		out.Message = "The plane is temporarily unavailable. Try again later."
	}

	p.render(w, status, out)
}

// handleCodeLookup handles POST /approve/look.
func (p *Pages) handleCodeLookup(w http.ResponseWriter, r *http.Request, v signedInUser) {
	p.showApprovalReview(w, r, v, nil)
}

// showApprovalReview shows the waiting machine. If the submitted form was invalid, it also shows the error.
func (p *Pages) showApprovalReview(w http.ResponseWriter, r *http.Request, v signedInUser, wrong error) {
	d, normal, _ := enroll.DigestCode(r.PostFormValue("code"))
	req, err := p.Store.LookUpCode(r.Context(), d, v.requester(), p.Now())
	if err != nil {
		p.showApprovalError(w, v, err)
		return
	}

	left := int((req.ExpiresAt.Sub(p.Now()) + time.Minute - 1) / time.Minute)
	status, out := http.StatusOK, pageData{
		Title:   "Is this your machine?",
		Person:  v.Person,
		Token:   p.csrfToken(v),
		Form:    "review",
		Code:    wire.FormatEnrollCode(normal),
		Report:  req.Report,
		Expires: strconv.Itoa(left),
		Touch:   p.RequireKeyTouch,
		Name:    r.PostFormValue("name"),
		Labels:  r.PostFormValue("labels"),
	}

	if wrong != nil {
		status, out.Bad, out.Message = http.StatusBadRequest, true, "The machine is not approved yet: "+wrong.Error()+"."
	}
	p.render(w, status, out)
}

// handleApproveOrDeny handles POST /approve/decide.
func (p *Pages) handleApproveOrDeny(w http.ResponseWriter, r *http.Request, v signedInUser) {
	d, normal, _ := enroll.DigestCode(r.PostFormValue("code"))
	dec := store.EnrollmentDecision{By: v.requester(), At: p.Now(), CodeDigest: d, Approve: r.PostFormValue("decision") == "approve"}
	done := pageData{
		Title:   "Denied",
		Person:  v.Person,
		Token:   p.csrfToken(v),
		Form:    "code",
		Message: "The machine was denied. It is told only that its request was denied or has expired.",
	}

	switch {
	case !dec.Approve && r.PostFormValue("decision") != "deny":
		p.render(w, http.StatusBadRequest, pageData{
			Title:   "Approve a machine",
			Person:  v.Person,
			Token:   p.csrfToken(v),
			Form:    "code",
			Bad:     true,
			Message: "Choose approve or deny.",
		})
		return
	case dec.Approve && p.RequireKeyTouch:
		p.render(w, http.StatusForbidden, pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code", Bad: true,
			Message: "This plane requires a touch of your security key, which this page cannot request. Run: fleet approve " + wire.FormatEnrollCode(normal)})
		return
	case dec.Approve:
		var err error
		if dec.MachineName, dec.Labels, err = parseNameAndLabels(r); err != nil {
			p.showApprovalReview(w, r, v, err)
			return
		}
	}

	if p.ChargeApprovalRateLimit != nil {
		if wait := p.ChargeApprovalRateLimit(v.sessionDigest, v.Principal); wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
			p.render(w, http.StatusTooManyRequests, pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code", Bad: true,
				Message: "You have made too many changes. Try again later."})
			return
		}
	}

	did, err := p.Store.DecideEnrollment(r.Context(), dec)
	if err != nil {
		p.showApprovalError(w, v, err)
		return
	}

	if dec.Approve {
		done.Title, done.Machine = "Admitted", did.Row.ID
		done.Message = "The machine is admitted and belongs to you. It will connect within seconds."
		if len(did.Request.SealedAudienceKey) > 0 {
			done.Message += " Before you send its first order, run the fleet host audience command that the machine prints. It accepts orders only from the signers in its bundle."
		}
		if p.hasDuplicateName(r, did.Row) {
			done.Message += " Another machine also has the name " + did.Row.Name +
				". Delete that machine, or rename the new one: fleet rename " + did.Row.ID + " NAME"
		}
	}

	p.render(w, http.StatusOK, done)
}

// parseNameAndLabels reads the machine's name and labels from the approval form.
func parseNameAndLabels(r *http.Request) (name string, labels map[string]string, err error) {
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

// hasDuplicateName reports whether another machine has the same name.
func (p *Pages) hasDuplicateName(r *http.Request, row *machine.Row) bool {
	found, _ := p.Store.FindMachines(r.Context(), p.withPolicyAndNow(store.Selection{Name: row.Name}), wire.MachineSortKey{}, 2)
	return row.Name != "" && len(found) > 1
}
