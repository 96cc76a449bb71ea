package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// sealedPrefix is the beginning of every file that is encrypted with age. The plane refuses an order
// that does not begin with it, so that no client sends an unencrypted command by mistake (R39).
var sealedPrefix = []byte("age-encryption.org/v1\n")

func isDigest(s string) bool {
	_, err := secret.ParseDigest(s)
	return err == nil
}

func checkOrderSubmission(s *wire.OrderSubmission, now time.Time) error {
	waitsForOthers := s.Alone || s.InTurn
	startIsInRange := s.NotBefore.Unix() >= 0 && s.NotBefore.Before(s.ExpiresAt.Time)
	switch {
	case !wire.IsMachineID(s.MachineID):
		return badRequestf("%.64q is not a machine ID", s.MachineID)
	case !wire.IsOrderID(s.ID):
		return badRequestf("%.64q is not an order ID", s.ID)
	case !isDigest(s.ContentDigest), s.ReplacesDigest != "" && !isDigest(s.ReplacesDigest), s.WorkspaceDigest != "" && !isDigest(s.WorkspaceDigest):
		return badRequestf(`"content", "replaces" and "lane" must have 64 hexadecimal digits`)
	case !bytes.HasPrefix(s.SealedOrder, sealedPrefix):
		return badRequestf(`"sealed" must be encrypted with age`)
	case len(s.SealedOrder) > wire.MaxSealedOrder:
		return badRequestf("the encrypted order is %d bytes long (limit %d)", len(s.SealedOrder), wire.MaxSealedOrder)
	case !s.ReleaseBasis.WithinSizeLimit():
		return badRequestf(`the order's "basis" is too long`)
	case s.Window.Check() != nil:
		return badRequestf(`"window" must have the form 02:00-04:00`)
	case s.IsRelay && !s.Repair:
		return badRequestf(`"meeting" requires "repair"`)
	case s.Repair && waitsForOthers:
		return badRequestf("a repair order cannot wait for other orders")
	case !s.NotBefore.IsZero() && !startIsInRange:
		return badRequestf(`"not_before" must be between 1970 and the expiry of the order`)
	case !now.Before(s.ExpiresAt.Time):
		return badRequestf("the order has expired: it was valid until %s, and the time on the plane is %s", s.ExpiresAt, wire.Time{Time: now})
	case s.ExpiresAt.Sub(now) > wire.MaxOrderLifetime+time.Hour: // allow an extra hour in case the submitter's clock is fast
		return badRequestf("the order expires at %s, but an order is valid for at most %d days", s.ExpiresAt, int(wire.MaxOrderLifetime/(24*time.Hour)))
	}

	return nil
}

// submitOrder handles POST /v1/orders. The plane accepts orders from every person for every machine,
// because the machine itself decides whose signatures it accepts (R37).
func (a *API) submitOrder(c *call, s wire.OrderSubmission) error {
	if order.NeedsBatchAwarePlane(&s) {
		return badRequestf(`only %s accepts "in_turn", "repair", "not_before" and "window"`, wire.PathBatches)
	}

	now := a.Now()
	if err := checkOrderSubmission(&s, now); err != nil {
		return err
	}

	o, created, err := a.Store.SubmitOrder(c.ctx(), &s, c.requester(), now)
	if err != nil {
		return wrapOrderError(err, s.MachineID, s.ID)
	}
	if created {
		a.metrics.orders.submitted.Inc()
	}

	return a.respondWithOrder(c, o)
}

func (a *API) respondWithOrder(c *call, o *order.Order) error {
	views, err := a.orderViews(c, []*order.Order{o})
	if err != nil {
		return err
	}
	views[0].Schema = wire.SchemaOrder
	return c.respond(views[0])
}

// orderViews converts orders to their wire form. It reads all their machines at once.
func (a *API) orderViews(c *call, orders []*order.Order) ([]wire.OrderRecord, error) {
	ids := make([]string, len(orders))
	for i, o := range orders {
		ids[i] = o.Machine
	}

	slices.Sort(ids)
	rows, err := a.Store.MachinesByID(c.ctx(), slices.Compact(ids))
	if err != nil {
		return nil, err
	}

	now, opened := a.Now(), a.Store.Epoch().StoreOpenedAt
	views := make([]wire.OrderRecord, len(orders))
	for i, o := range orders {
		switch r := rows[o.Machine]; {
		case r == nil:
			views[i] = o.View(nil, "", now, opened)
		case r.Deleted != nil:
			views[i] = o.View(nil, r.DeletedView().Name, now, opened)
		default:
			m := a.machineView(r)
			views[i] = o.View(&m, m.Name, now, opened)
		}
	}

	return views, nil
}

// ordersPageSize is the maximum number of orders in one answer.
const ordersPageSize = 500

// bindQuery stores each query parameter in its field. It refuses unknown and repeated parameters.
func bindQuery(q url.Values, fields map[string]*string) error {
	for k, v := range q {
		at := fields[k]
		if at == nil {
			return fmt.Errorf("unknown filter %.64q", k)
		}
		if len(v) != 1 {
			return fmt.Errorf("%s must be given once", k)
		}
		*at = v[0]
	}
	return nil
}

// parseQueryTime returns the zero time for an empty value.
func parseQueryTime(name, value string) (time.Time, error) {
	if value == "" {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, value)
	if err != nil {
		return t, fmt.Errorf("%q must be a time such as 2026-01-02T03:04:05Z", name)
	}
	return t, nil
}

func parseOrderFilter(q url.Values) (store.OrderFilter, error) {
	f := store.OrderFilter{Limit: ordersPageSize}
	var since, endedSince, failed, unresolved, relays, after string
	err := bindQuery(q, map[string]*string{"machine": &f.Machine, "id": &f.ID, "state": &f.State, "submitter": &f.Submitter,
		"batch": &f.Batch, "failed": &failed, "unresolved": &unresolved, "meetings": &relays, "since": &since, "ended_since": &endedSince, "after": &after})
	if err != nil {
		return f, err
	}

	switch f.State {
	case "", wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning, wire.OrderDone,
		wire.OrderRefused, wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired:
	default:
		return f, fmt.Errorf("%.64q is not a valid order state", f.State)
	}

	switch {
	case f.Machine != "" && !wire.IsMachineID(f.Machine):
		return f, fmt.Errorf("%.64q is not a machine ID", f.Machine)
	case f.ID != "" && !wire.IsOrderID(f.ID):
		return f, fmt.Errorf("%.64q is not an order ID", f.ID)
	case f.Batch != "" && !wire.IsOrderID(f.Batch):
		return f, fmt.Errorf("%.64q is not a batch ID", f.Batch)
	case failed != "" && failed != "true" && failed != "false":
		return f, errors.New(`"failed" must be true or false`)
	case unresolved != "" && unresolved != "true" && unresolved != "false":
		return f, errors.New(`"unresolved" must be true or false`)
	case relays != "" && relays != "true" && relays != "false":
		return f, errors.New(`"meetings" must be true or false`)
	case f.Submitter != "" && wire.CheckName(f.Submitter) != nil:
		return f, fmt.Errorf("submitter: %s", wire.ErrName)
	}

	f.Failed = failed == "true"
	f.Unresolved = unresolved == "true"
	f.OnlyStartedRelays = relays == "true"
	if f.SubmittedSince, err = parseQueryTime("since", since); err != nil {
		return f, err
	}

	if f.EndedSince, err = parseQueryTime("ended_since", endedSince); err != nil {
		return f, err
	}

	if after != "" {
		if f.BeforeNumber, err = strconv.ParseUint(after, 10, 64); err != nil || f.BeforeNumber == 0 {
			return f, errors.New(`the parameter "after" must be the value of "next" from the previous page`)
		}
	}

	return f, nil
}

// listOrders handles GET /v1/orders.
func (a *API) listOrders(c *call) error {
	f, err := parseOrderFilter(c.r.URL.Query())
	if err != nil {
		return badRequestf("%s", err)
	}

	f.Now = a.Now()
	all, next, err := a.Store.Orders(c.ctx(), f, c.requester())
	if err != nil {
		return err
	}

	out := wire.Orders{Schema: wire.SchemaOrders}
	if next != 0 {
		out.Next = strconv.FormatUint(next, 10)
	}

	out.Orders, err = a.orderViews(c, all)
	return c.respondOrFail(out, err)
}

// parseOrderPath returns the machine ID and the order ID from the path of the request.
func (c *call) parseOrderPath() (machine, id string, err error) {
	machine, id = c.r.PathValue("machine"), c.r.PathValue("id")
	if !wire.IsMachineID(machine) {
		return "", "", badRequestf("%.64q is not a machine ID", machine)
	}
	if !wire.IsOrderID(id) {
		return "", "", badRequestf("%.64q is not an order ID", id)
	}
	return machine, id, nil
}

func errNoOrder(machine, id string) error {
	return &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "machine " + machine + " has no order " + id}}
}

// getOrder handles GET /v1/orders/{machine}/{id}.
func (a *API) getOrder(c *call) error {
	machine, id, err := c.parseOrderPath()
	if err != nil {
		return err
	}

	all, _, err := a.Store.Orders(c.ctx(), store.OrderFilter{Machine: machine, ID: id, Limit: 1, Now: a.Now()}, c.requester())
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return errNoOrder(machine, id)
	}

	return a.respondWithOrder(c, all[0])
}

// cancelOrder handles POST /v1/orders/{machine}/{id}/cancel.
func (a *API) cancelOrder(c *call) error {
	machine, id, err := c.parseOrderPath()
	if err != nil {
		return err
	}

	var req wire.CancelOrderOptions
	var code string
	if json.Unmarshal(c.body, &req) == nil && req.Outdated { // the route accepts any body
		code = wire.OrderOutdated
	}

	o, err := a.Store.CancelOrder(c.ctx(), machine, id, code, c.requester(), a.Now())
	if errors.Is(err, store.ErrNotFound) {
		return errNoOrder(machine, id)
	}
	if err != nil {
		return wrapOrderError(err, machine, id)
	}

	return a.respondWithOrder(c, o)
}

// dismissFailedOrders handles POST /v1/orders/dismissals.
func (a *API) dismissFailedOrders(c *call, d wire.Dismissal) error {
	namesBatch := wire.CheckName(d.Submitter) == nil && wire.IsOrderID(d.BatchID)
	switch {
	case d.All && d.Submitter+d.BatchID != "":
		return badRequestf(`cannot use "all" with "submitter" or "batch"`)
	case !d.All && !namesBatch:
		return badRequestf(`without "all", "submitter" must be a user name and "batch" a batch ID`)
	case d.MachineID != "" && !wire.IsMachineID(d.MachineID):
		return badRequestf("%.64q is not a machine ID", d.MachineID)
	}
	n, err := a.Store.DismissFailedOrders(c.ctx(), d, c.requester(), a.Now())
	return c.respondOrFail(wire.Dismissed{Schema: wire.SchemaDismissed, Orders: n}, err)
}

// wrapOrderError converts a store error from submitting or cancelling an order into an API error with a hint.
func wrapOrderError(err error, machine, id string) error {
	r := &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict}}
	switch {
	case errors.As(err, new(*order.QueueFullError)):
		r.detail.Code = wire.CodeTooManyOrders
		r.detail.Hint = "list the waiting orders with fleet order ls --machine " + machine + " --state waiting, and cancel those that are no longer needed"
	case errors.Is(err, order.ErrIDTaken):
		r.detail.Hint = "see the existing order with fleet order show " + machine + "/" + id + ", or choose another ID"
	case errors.Is(err, order.ErrInBatch):
		r.detail.Hint = "list the machine's orders with fleet order ls --machine " + machine + ", or choose another ID"
	case errors.Is(err, order.ErrStarted):
		r.detail.Hint = "stop it with fleet order cancel --running " + machine + "/" + id +
			", or find its session with fleet sessions " + machine + " and stop it with fleet kill"
	case !errors.Is(err, order.ErrEnded):
		return wrapMachineNotFound(err, machine)
	}

	r.detail.Message = err.Error()
	return r
}

// requestFromMachine identifies the machine that sent a request about its orders or its log.
func (a *API) requestFromMachine(c *call) store.MachineRequest {
	id, by := a.identifyMachine(c.r)
	return store.MachineRequest{Machine: id, Presented: by, At: a.Now(),
		RateLimitInterval: a.CheckInPolicy.MinInterval(), CheckInInterval: a.CheckInPolicy.CurrentInterval()}
}

// maxClaimListLen is the maximum length of OrderClaim.HaveClaimedOrders, and also of OrderClaim.BusyWorkspaceDigests.
const maxClaimListLen = 64

// claimOrder handles POST /v1/orders/claim.
func (a *API) claimOrder(c *call) error {
	var req wire.OrderClaim
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}
	if len(req.HaveClaimedOrders) > maxClaimListLen || len(req.BusyWorkspaceDigests) > maxClaimListLen {
		return badRequestf(`"have" and "busy" can have at most %d elements`, maxClaimListLen)
	}
	if len(req.StopReceipts) > wire.MaxStops {
		return badRequestf(`"stopped" can have at most %d elements`, wire.MaxStops)
	}

	if err := a.checkReplicaForRollback(c.ctx()); err != nil {
		return err
	}

	from := a.requestFromMachine(c)
	did, err := a.Store.ClaimOrder(c.ctx(), from, order.ClaimOf(&req))
	if err != nil {
		return err
	}

	a.attributeRetiringUse(c, from.Machine, did.CredentialValidity)
	if err := credentialRefusal(did.CredentialValidity, from.Machine); err != nil {
		return err
	}

	c.needsLatestReceipt = did.NeedsFreshReceipt
	out := wire.OrderOffer{MoreWaiting: did.HasMore, NextClaimS: did.NextPollIn.Seconds(), SupportsBatches: true, Stops: did.Stops, OutcomeRecalls: did.Recalls}
	if did.Order == nil && len(did.Stops) == 0 {
		a.metrics.orders.emptyClaims.Inc()
	}

	if o := did.Order; o != nil {
		a.metrics.orders.claimed.Inc()
		out.OrderID = o.ID
		out.ClaimNumber = o.TotalClaims
		out.WorkspaceDigest = o.WorkspaceDigest
		out.SealedOrder = did.SealedOrder
		out.LeaseS = order.Lease.Seconds()
	}

	return c.respond(out)
}

// renewOrderLease handles POST /v1/orders/{id}/renew.
func (a *API) renewOrderLease(c *call) error { return a.applyReportAndRenew(c, nil) }

// reportOrderState handles POST /v1/orders/{id}/state.
func (a *API) reportOrderState(c *call) error {
	var r wire.OrderReport
	if err := decodeLenient(c.body, &r); err != nil {
		return err
	}

	switch r.State {
	case wire.OrderWaiting, wire.OrderRefused:
		if r.Code == "" {
			return badRequestf("a report with the state %s needs a code", r.State)
		}
	case wire.OrderDone:
		if r.ExitCode == nil {
			return badRequestf("a report with the state %s needs an exit code", r.State)
		}
	case wire.OrderRunning, wire.OrderInterrupted:
	default:
		return badRequestf("%.64q is not a state that a machine can report", r.State)
	}

	return a.applyReportAndRenew(c, &r)
}

func (a *API) applyReportAndRenew(c *call, r *wire.OrderReport) error {
	id := c.r.PathValue("id")
	if !wire.IsOrderID(id) {
		return badRequestf("%.64q is not an order ID", id)
	}

	from := a.requestFromMachine(c)
	did, err := a.Store.ApplyOrderReport(c.ctx(), from, id, r)
	if err != nil {
		return err
	}

	a.attributeRetiringUse(c, from.Machine, did.CredentialValidity)
	if err := credentialRefusal(did.CredentialValidity, from.Machine); err != nil {
		return err
	}

	var out wire.OrderLease
	if o := did.Order; o != nil {
		if did.Changed {
			a.metrics.orders.countReportedState(o.State)
		}
		if !o.Ended() && o.State != wire.OrderWaiting {
			out.LeaseS = order.Lease.Seconds()
			out.RenewAfterS = o.SoakRenewalInterval(did.CheckInInterval).Seconds()
		}
		if left := o.Extra.ReturnCondition.MustBeUpAt.Sub(from.At); left > 0 {
			out.CheckInAfterS = left.Seconds()
		}
	}

	return c.respond(out)
}
