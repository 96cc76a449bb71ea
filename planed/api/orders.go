package api

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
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

func checkSubmission(s *wire.OrderSubmission, now time.Time) error {
	switch {
	case !wire.IsMachineID(s.Machine):
		return bad("%.64q is not a machine ID", s.Machine)
	case !wire.IsOrderID(s.ID):
		return bad("%.64q is not the ID of an order", s.ID)
	case !isDigest(s.Content), s.Replaces != "" && !isDigest(s.Replaces), s.WorkspaceDigest != "" && !isDigest(s.WorkspaceDigest):
		return bad(`"content", "replaces" and "lane" must have 64 hexadecimal digits`)
	case !bytes.HasPrefix(s.Sealed, sealedPrefix):
		return bad(`"sealed" must be encrypted with age`)
	case len(s.Sealed) > wire.MaxSealedOrder:
		return bad("the encrypted order has %d bytes (limit %d)", len(s.Sealed), wire.MaxSealedOrder)
	case !now.Before(s.ExpiresAt.Time):
		return bad("the order has expired: it is valid until %s, and the plane's clock says %s", s.ExpiresAt, wire.Time{Time: now})
	case s.ExpiresAt.Sub(now) > wire.MaxOrderLife+time.Hour: // allow an extra hour in case the submitter's clock is fast
		return bad("the order expires at %s, but an order is valid for at most %d days", s.ExpiresAt, int(wire.MaxOrderLife/(24*time.Hour)))
	}
	return nil
}

// submitOrder handles POST /v1/orders. The plane accepts orders from every person for every machine,
// because the machine itself decides whose signatures it accepts (R37).
func (a *API) submitOrder(c *call, s wire.OrderSubmission) error {
	now := a.Now()
	if err := checkSubmission(&s, now); err != nil {
		return err
	}
	o, created, err := a.Store.SubmitOrder(c.ctx(), &s, c.by(), now)
	if err != nil {
		return refusedOrder(err, s.Machine, s.ID)
	}
	if created {
		a.metrics.orders.submitted.Inc()
	}
	return a.showOrder(c, o)
}

func (a *API) showOrder(c *call, o *order.Order) error {
	v, err := a.orderViewer(c)(o)
	v.Schema = wire.SchemaOrder
	return c.answerOr(v, err)
}

// orderViewer returns a function that converts orders to their wire form. The function caches machines, so it
// reads each one from the store only once.
func (a *API) orderViewer(c *call) func(*order.Order) (wire.OrderRecord, error) {
	type known struct {
		m    *wire.Machine // nil if the machine was deleted
		name string
	}
	machines := map[string]known{}
	now, opened := a.Now(), a.Store.Epoch().Opened
	return func(o *order.Order) (wire.OrderRecord, error) {
		k, ok := machines[o.Machine]
		if !ok {
			r, err := a.Store.Machine(c.ctx(), o.Machine)
			var gone *store.GoneError
			switch {
			case err == nil:
				m := a.view(r)
				k = known{&m, m.Name}
			case errors.As(err, &gone):
				k.name = gone.Deleted.Name
			case !errors.Is(err, store.ErrNotFound):
				return wire.OrderRecord{}, err
			}
			machines[o.Machine] = k
		}
		return o.View(k.m, k.name, now, opened), nil
	}
}

// ordersPage is the maximum number of orders in one answer.
const ordersPage = 500

func parseOrderFilter(q url.Values) (store.OrderFilter, error) {
	f := store.OrderFilter{Limit: ordersPage}
	var since, after string
	fields := map[string]*string{"machine": &f.Machine, "id": &f.ID, "state": &f.State, "submitter": &f.Submitter, "since": &since, "after": &after}
	for k, v := range q {
		at := fields[k]
		if at == nil {
			return f, fmt.Errorf("unknown filter %q", k)
		}
		if len(v) != 1 {
			return f, fmt.Errorf("%s must be given once", k)
		}
		*at = v[0]
	}
	var err error
	switch f.State {
	case "", wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning, wire.OrderDone, wire.OrderRefused, wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired:
	default:
		return f, fmt.Errorf("%.64q is not a state that an order can have", f.State)
	}
	switch {
	case f.Machine != "" && !wire.IsMachineID(f.Machine):
		return f, fmt.Errorf("%.64q is not a machine ID", f.Machine)
	case f.ID != "" && !wire.IsOrderID(f.ID):
		return f, fmt.Errorf("%.64q is not the ID of an order", f.ID)
	case f.Submitter != "" && wire.CheckName(f.Submitter) != nil:
		return f, fmt.Errorf("submitter: %s", wire.ErrName)
	}
	if since != "" {
		if f.Since, err = time.Parse(time.RFC3339, since); err != nil {
			return f, fmt.Errorf(`"since" must be a time such as 2026-01-02T03:04:05Z`)
		}
	}
	if after != "" {
		if f.Before, err = strconv.ParseUint(after, 10, 64); err != nil || f.Before == 0 {
			return f, errors.New(`the parameter "after" must be the value of "next" from the previous page`)
		}
	}
	return f, nil
}

// orders handles GET /v1/orders.
func (a *API) orders(c *call) error {
	f, err := parseOrderFilter(c.r.URL.Query())
	if err != nil {
		return bad("%s", err)
	}
	f.Now = a.Now()
	all, next, err := a.Store.Orders(c.ctx(), f, c.by())
	if err != nil {
		return err
	}
	out := wire.Orders{Schema: wire.SchemaOrders, Orders: make([]wire.OrderRecord, 0, len(all))}
	if next != 0 {
		out.Next = strconv.FormatUint(next, 10)
	}
	view := a.orderViewer(c)
	for _, o := range all {
		v, err := view(o)
		if err != nil {
			return err
		}
		out.Orders = append(out.Orders, v)
	}
	return c.answer(out)
}

// orderPath returns the machine ID and the order ID from the path of the request.
func (c *call) orderPath() (machine, id string, err error) {
	machine, id = c.r.PathValue("machine"), c.r.PathValue("id")
	if !wire.IsMachineID(machine) {
		return "", "", bad("%.64q is not a machine ID", machine)
	}
	if !wire.IsOrderID(id) {
		return "", "", bad("%.64q is not the ID of an order", id)
	}
	return machine, id, nil
}

func noOrder(machine, id string) error {
	return &refusal{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "machine " + machine + " has no order " + id}}
}

// order handles GET /v1/orders/{machine}/{id}.
func (a *API) order(c *call) error {
	machine, id, err := c.orderPath()
	if err != nil {
		return err
	}
	all, _, err := a.Store.Orders(c.ctx(), store.OrderFilter{Machine: machine, ID: id, Limit: 1}, c.by())
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return noOrder(machine, id)
	}
	return a.showOrder(c, all[0])
}

// cancelOrder handles POST /v1/orders/{machine}/{id}/cancel.
func (a *API) cancelOrder(c *call) error {
	machine, id, err := c.orderPath()
	if err != nil {
		return err
	}
	o, err := a.Store.CancelOrder(c.ctx(), machine, id, c.by(), a.Now())
	if errors.Is(err, store.ErrNotFound) {
		return noOrder(machine, id)
	}
	if err != nil {
		return refusedOrder(err, machine, id)
	}
	return a.showOrder(c, o)
}

// refusedOrder converts a store error from submitting or cancelling an order into an API error with a hint.
func refusedOrder(err error, machine, id string) error {
	r := &refusal{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict}}
	switch {
	case errors.As(err, new(*order.FullError)):
		r.detail.Code = wire.CodeTooManyOrders
		r.detail.Hint = "list the waiting orders with fleet order ls --machine " + machine + " --state waiting, and cancel those that are no longer needed"
	case errors.Is(err, order.ErrTaken):
		r.detail.Hint = "see the existing order with fleet order show " + machine + "/" + id + ", or choose another ID"
	case errors.Is(err, order.ErrStarted):
		r.detail.Hint = "find its session with fleet sessions " + machine + ", and end it with fleet kill"
	case !errors.Is(err, order.ErrEnded):
		return notFound(err, machine)
	}
	r.detail.Message = err.Error()
	return r
}

// machineRequest identifies the machine that sent a request about its orders or its log.
func (a *API) machineRequest(c *call) store.MachineRequest {
	id, by := a.caller(c.r)
	return store.MachineRequest{Machine: id, Presented: by, At: a.Now(), Gap: a.Policy.MinGap()}
}

// maxHave is the maximum length of OrderClaim.Have, and also of OrderClaim.Busy.
const maxHave = 64

// claimOrder handles POST /v1/orders/claim.
func (a *API) claimOrder(c *call) error {
	var req wire.OrderClaim
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}
	if len(req.Have) > maxHave || len(req.Busy) > maxHave {
		return bad(`"have" and "busy" can have at most %d elements`, maxHave)
	}
	from := a.machineRequest(c)
	did, err := a.Store.ClaimOrder(c.ctx(), from, order.ClaimOf(&req))
	if err != nil {
		return err
	}
	a.usedBy(c, from.Machine, did.Standing)
	if err := standing(did.Standing, from.Machine); err != nil {
		return err
	}
	out := wire.OrderOffer{More: did.More, NextS: did.Next.Seconds()}
	if o := did.Order; o != nil {
		a.metrics.orders.claimed.Inc()
		out.ID, out.Claim, out.WorkspaceDigest, out.Sealed, out.LeaseS = o.ID, o.Claims, o.WorkspaceDigest, did.Sealed, order.Lease.Seconds()
	}
	return c.answer(out)
}

// renewOrder handles POST /v1/orders/{id}/renew.
func (a *API) renewOrder(c *call) error { return a.takeReport(c, nil) }

// reportOrder handles POST /v1/orders/{id}/state.
func (a *API) reportOrder(c *call) error {
	var r wire.OrderReport
	if err := decodeLenient(c.body, &r); err != nil {
		return err
	}
	switch r.State {
	case wire.OrderWaiting, wire.OrderRefused:
		if r.Code == "" {
			return bad("a report with the state %s needs a code", r.State)
		}
	case wire.OrderDone:
		if r.Exit == nil {
			return bad("a report with the state %s needs an exit code", r.State)
		}
	case wire.OrderRunning, wire.OrderInterrupted:
	default:
		return bad("%.64q is not a state that a machine can report", r.State)
	}
	return a.takeReport(c, &r)
}

func (a *API) takeReport(c *call, r *wire.OrderReport) error {
	id := c.r.PathValue("id")
	if !wire.IsOrderID(id) {
		return bad("%.64q is not the ID of an order", id)
	}
	from := a.machineRequest(c)
	did, err := a.Store.ReportOrder(c.ctx(), from, id, r)
	if err != nil {
		return err
	}
	a.usedBy(c, from.Machine, did.Standing)
	if err := standing(did.Standing, from.Machine); err != nil {
		return err
	}
	var out wire.OrderLease
	if o := did.Order; o != nil {
		if did.Changed {
			a.metrics.orders.reported(o.State)
		}
		if !o.Ended() && o.State != wire.OrderWaiting {
			out.LeaseS = order.Lease.Seconds()
		}
	}
	return c.answer(out)
}
