package web

import (
	"context"
	"crypto/hmac"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// showApprovalCodeForm handles GET /approve.
func (p *Pages) showApprovalCodeForm(w http.ResponseWriter, _ *http.Request, v signedInUser) {
	p.render(w, http.StatusOK, pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code"})
}

// showApprovalError explains why a code did not work. Used, expired, refused and unknown
// codes look the same (R7), except to the browser that has used the code: it gets its result again.
func (p *Pages) showApprovalError(w http.ResponseWriter, r *http.Request, v signedInUser, err error) {
	if decided, ok := errors.AsType[*store.AlreadyDecidedError](err); ok {
		p.showDecision(w, r, v, decided.Machine)
		return
	}

	out := pageData{Title: "Approve a machine", Person: v.Person, Token: p.csrfToken(v), Form: "code", Bad: true}
	if code := typedCode(r); len(code) <= maxEchoedCode {
		out.Code = code
	}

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

// maxEchoedCode is the length of the longest text that stays in the field for the code. The long code is longer, and a secret.
const maxEchoedCode = 16

// typedCode returns the form's code without the spaces that pasting adds.
func typedCode(r *http.Request) string {
	return strings.Join(strings.Fields(r.FormValue("code")), "")
}

// handleCodeLookup handles POST /approve/look.
func (p *Pages) handleCodeLookup(w http.ResponseWriter, r *http.Request, v signedInUser) {
	p.redirectToReview(w, r, v, nil)
}

// maxReviewQuery limits the query of a redirect, in bytes, because proxies refuse long URLs.
const maxReviewQuery = 4000

// redirectToReview answers a form with a redirect to showApprovalState. If the form was invalid, that page shows the error.
func (p *Pages) redirectToReview(w http.ResponseWriter, r *http.Request, v signedInUser, wrong error) {
	_, _, isShortCode := enroll.DigestCode(typedCode(r))
	form := url.Values{"code": {typedCode(r)}}
	if wrong != nil {
		form.Set("name", r.PostFormValue("name"))
		form.Set("labels", r.PostFormValue("labels"))
		form.Set("error", wrong.Error())
	}

	if !isShortCode || len(form.Encode()) > maxReviewQuery { // the long code is a secret, which must not be in a URL
		p.showApprovalReview(w, r, v, form)
		return
	}

	form.Set("proof", p.reviewProof(v, form))
	http.Redirect(w, r, pathLook+"?"+form.Encode(), http.StatusSeeOther)
}

// reviewProof returns the HMAC that ties the query of a redirect to the session.
func (p *Pages) reviewProof(v signedInUser, form url.Values) string {
	return p.deriveCSRFToken("review", slices.Concat(v.sessionDigest[:], []byte(form.Encode())))
}

// showApprovalState handles GET /approve/look. Unless redirectToReview made the URL for this session, it shows the empty form.
func (p *Pages) showApprovalState(w http.ResponseWriter, r *http.Request, v signedInUser) {
	form := r.URL.Query()
	proof := form.Get("proof")
	form.Del("proof")
	if !hmac.Equal([]byte(proof), []byte(p.reviewProof(v, form))) {
		p.showApprovalCodeForm(w, r, v)
		return
	}
	p.showApprovalReview(w, r, v, form)
}

// showApprovalReview shows the waiting machine, or the decision that this session has made about it.
func (p *Pages) showApprovalReview(w http.ResponseWriter, r *http.Request, v signedInUser, form url.Values) {
	d, normal, _ := enroll.DigestCode(form.Get("code"))
	req, err := p.Store.LookUpCode(r.Context(), d, v.requester(), p.Now())
	if err != nil {
		p.showApprovalError(w, r, v, err)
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
		Name:    form.Get("name"),
		Labels:  form.Get("labels"),
	}

	if form.Has("error") {
		status, out.Bad, out.Message = http.StatusBadRequest, true, "The machine is not approved yet: "+form.Get("error")+"."
	}
	p.render(w, status, out)
}

// handleApproveOrDeny handles POST /approve/decide.
func (p *Pages) handleApproveOrDeny(w http.ResponseWriter, r *http.Request, v signedInUser) {
	d, normal, _ := enroll.DigestCode(typedCode(r))
	dec := store.EnrollmentDecision{By: v.requester(), At: p.Now(), CodeDigest: d, IsFromWeb: true,
		Approve: r.PostFormValue("decision") == "approve"}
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
			p.redirectToReview(w, r, v, err)
			return
		}
		if dec.MachineName == "" && !p.requireFreeHostName(w, r, v, dec) {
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
	if taken, ok := errors.AsType[*store.NameTakenError](err); ok {
		p.askForAnotherName(w, r, v, taken)
		return
	}
	if err != nil {
		p.showApprovalError(w, r, v, err)
		return
	}

	admitted := ""
	if dec.Approve {
		admitted = did.Row.ID
	}
	p.showDecision(w, r, v, admitted)
}

func (p *Pages) askForAnotherName(w http.ResponseWriter, r *http.Request, v signedInUser, taken *store.NameTakenError) {
	p.redirectToReview(w, r, v, fmt.Errorf("%w; choose another name, or first rename or delete that machine", taken))
}

// requireFreeHostName reports whether a machine that is approved without a name can take its host name. Otherwise it
// responds. The store checks again at the machine's first check-in.
func (p *Pages) requireFreeHostName(w http.ResponseWriter, r *http.Request, v signedInUser, dec store.EnrollmentDecision) bool {
	var holders []machine.Row
	req, err := p.Store.LookUpCode(r.Context(), dec.CodeDigest, dec.By, dec.At)
	if err == nil {
		holders, err = p.machinesNamed(r.Context(), machine.NameFromHostname(req.Report.Host))
	}
	if err != nil {
		p.showApprovalError(w, r, v, err)
		return false
	}

	for _, row := range holders {
		if row.InstallationDigest != req.InstallationDigest { // a machine that asks again keeps its record
			p.askForAnotherName(w, r, v, &store.NameTakenError{Holder: wire.MachineSortKey{Name: row.Name, ID: row.ID}})
			return false
		}
	}
	return true
}

// machinesNamed returns up to two machines with this name.
func (p *Pages) machinesNamed(ctx context.Context, name string) (rows []machine.Row, err error) {
	if name == "" {
		return nil, nil
	}

	sel := p.withPolicyAndNow(store.Selection{Name: name})
	found, err := p.Store.FindMachines(ctx, sel, wire.MachineSortKey{}, 2)
	if err != nil {
		return nil, err
	}

	err = p.Store.ReadMachines(ctx, sel, found, func(row *machine.Row) error {
		rows = append(rows, *row)
		return nil
	})
	return rows, err
}

// finishingSteps has the arguments for the commands that a machine needs after its approval.
type finishingSteps struct {
	ID           string
	NameOrID     string // fleet host audience signs a name for the team only if the user types it
	LabelCommand string // confirms its labels for the team, or "" if it has none
}

// finishingStepsFor names the machine by its ID, unless its name is certainly unique.
func (p *Pages) finishingStepsFor(ctx context.Context, row *machine.Row) (steps *finishingSteps, hasNamesake bool) {
	steps = &finishingSteps{ID: row.ID, NameOrID: row.ID}
	holders, _ := p.machinesNamed(ctx, row.Name)
	if len(holders) == 1 {
		steps.NameOrID = row.Name
	}
	steps.LabelCommand = labelCommand(steps.NameOrID, row.Labels)
	return steps, len(holders) > 1
}

// showDecision shows the result of an approval, or of a denial if machineID is "". The decision may be an earlier
// one than the form's.
func (p *Pages) showDecision(w http.ResponseWriter, r *http.Request, v signedInUser, machineID string) {
	done := pageData{Title: "Denied", Person: v.Person, Token: p.csrfToken(v), Form: "code",
		Message: "The machine was denied. It is told only that its request was denied or has expired."}
	refuse := func(status int, title, message string) {
		done.Title, done.Message, done.Bad = title, message, true
		p.render(w, status, done)
	}

	asked := r.PostFormValue("decision")
	switch {
	case machineID == "" && asked == "approve":
		refuse(http.StatusConflict, "Already denied", "The machine was not approved, because you had already denied it. It must ask for a new code.")
		return
	case machineID == "" && asked == "deny", machineID != "" && asked == "approve":
		p.redirectToReview(w, r, v, nil)
		return
	case machineID == "":
		p.render(w, http.StatusOK, done)
		return
	}

	row, err := p.Store.Machine(r.Context(), machineID)
	_, isDeleted := errors.AsType[*store.MachineDeletedError](err)
	switch {
	case isDeleted, errors.Is(err, store.ErrNotFound):
		refuse(http.StatusGone, "Deleted", "This code belonged to the machine "+machineID+", which was deleted. To rejoin, it must ask for a new code.")
		return
	case asked == "deny":
		refuse(http.StatusConflict, "Already approved",
			"The machine was not denied, because you had already approved it. To remove it, run: fleet delete "+machineID)
		return
	}

	done.Title, done.Machine = "Admitted", &finishingSteps{ID: machineID, NameOrID: machineID}
	done.Message = "The machine is admitted and belongs to you. It will connect within seconds."
	if err == nil { // the approval stands even without these details
		steps, hasNamesake := p.finishingStepsFor(r.Context(), row)
		done.Machine = steps
		if hasNamesake {
			done.Message += " Another machine also has the name " + row.Name +
				". Delete that machine, or rename the new one: fleet rename " + row.ID + " NAME"
		}
	}

	p.render(w, http.StatusOK, done)
}

// labelCommand returns the command that sets the labels that a machine has, or "".
func labelCommand(nameOrID string, labels map[string]string) string {
	if len(labels) == 0 {
		return ""
	}
	args := []string{"fleet", "label", nameOrID}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		args = append(args, key+"="+labels[key])
	}
	return printable.ShellCommand(args...)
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
