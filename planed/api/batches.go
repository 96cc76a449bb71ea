package api

import (
	"bytes"
	"errors"
	"net/http"
	"slices"
	"strconv"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

const (
	// maxBatchValue is the highest value of a batch's size, its round and each field of its pacing.
	maxBatchValue = 1_000_000
	// batchesPageSize is the maximum number of batches in one answer.
	batchesPageSize = 100
	// maxSupportBody is the maximum size of an OrderSupportRequest, in bytes.
	maxSupportBody = 64 * wire.MaxOrderSupportMachines
)

func checkBatchSubmission(s *wire.BatchSubmission) error {
	numbers := []int{s.Size, s.RetryRound, s.Pacing.Canary, s.Pacing.Parallel, s.Pacing.MaxFailed}
	switch {
	case !wire.IsOrderID(s.BatchID):
		return badRequestf("%.64q is not a batch ID", s.BatchID)
	case s.OriginalSubmitter != "" && wire.CheckName(s.OriginalSubmitter) != nil:
		return badRequestf("submitter: %s", wire.ErrName)
	case slices.Min(numbers) < 0 || slices.Max(numbers) > maxBatchValue:
		return badRequestf(`"size", "round" and the fields of "pacing" must be between 0 and %d`, maxBatchValue)
	case len(s.Orders) == 0 || len(s.Orders) > wire.MaxOrdersPerRequest:
		return badRequestf(`"orders" must have 1 to %d elements`, wire.MaxOrdersPerRequest)
	}

	if err := s.About.Check(); err != nil {
		return badRequestf(`"about": %s`, err)
	}

	return nil
}

// chargeExtraChanges charges the caller's quota for a request that makes n changes. applyLimitsAndRun has charged the first.
func (a *API) chargeExtraChanges(c *call, n int) error {
	return a.chargeQuota(n-1, changeQuotaBuckets(c.credentialDigest, c.principal))
}

// setFastPollHeader sets wire.HeaderPolling. The header only improves a message, so a failure omits it.
func (a *API) setFastPollHeader(c *call, machine string) {
	if c.r.Header.Get(wire.HeaderInteractive) == "" {
		return
	}
	if interval, err := a.Store.OrderPollInterval(c.ctx(), machine, a.Now()); err == nil && interval < order.IdlePollInterval {
		c.w.Header().Set(wire.HeaderPolling, strconv.FormatFloat(interval.Seconds(), 'f', 0, 64))
	}
}

// submitBatch handles POST /v1/batches.
func (a *API) submitBatch(c *call, s wire.BatchSubmission) error {
	if err := checkBatchSubmission(&s); err != nil {
		return err
	}

	now := a.Now()
	if s.About != nil && s.About.Release != nil && s.About.Release.SignedAt().After(now.Add(wire.MaxOrderClockAhead)) {
		return badRequestf("the version was signed at %s, but the time on the plane is %s", wire.Time{Time: s.About.Release.SignedAt()}, wire.Time{Time: now})
	}

	for i := range s.Orders {
		if err := checkOrderSubmission(&s.Orders[i], now); err != nil {
			return err
		}
	}

	if err := a.chargeExtraChanges(c, len(s.Orders)); err != nil {
		return err
	}

	s.Interactive = c.r.Header.Get(wire.HeaderInteractive) != ""
	did, err := a.Store.SubmitBatch(c.ctx(), &s, c.requester(), now)
	if errors.Is(err, order.ErrPacing) || errors.Is(err, order.ErrRound) {
		return &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "see the batch with fleet order show " + s.BatchID + ", or choose another ID"}}
	}
	if errors.Is(err, order.ErrNotYours) && c.requester().IsLimited {
		return errLimitedKey
	}
	if errors.Is(err, order.ErrNotYours) {
		return &httpError{http.StatusForbidden, wire.ErrorDetail{Code: wire.CodeForbidden, Message: err.Error(),
			Hint: "an owner of the plane can run: fleet person role " + c.principal.Person + " operator"}}
	}
	if err != nil {
		return wrapBatchNotFound(err, s.OriginalSubmitter, s.BatchID)
	}

	for i, r := range did {
		switch {
		case r.Err != nil:
			did[i].Err = wrapOrderError(r.Err, s.Orders[i].MachineID, s.Orders[i].ID)
		case !r.AlreadyStored:
			a.metrics.orders.submitted.Inc()
		}
	}

	results, err := a.orderResultViews(c, did)
	return c.respondOrFail(wire.BatchSubmitted{Results: results}, err)
}

// orderResultViews converts the results of a request about several orders to their wire form.
func (a *API) orderResultViews(c *call, did []store.OrderResult) ([]wire.OrderResult, error) {
	var orders []*order.Order
	for _, r := range did {
		if r.Err == nil {
			orders = append(orders, r.Order)
		}
	}

	views, err := a.orderViews(c, orders)
	if err != nil {
		return nil, err
	}

	results := make([]wire.OrderResult, len(did))
	for i, r := range did {
		if r.Err != nil {
			_, detail := a.errorResponse(r.Err)
			results[i].Error = &detail
			continue
		}
		results[i] = wire.OrderResult{Order: &views[0], AlreadyKnown: r.AlreadyStored}
		views = views[1:]
	}

	return results, nil
}

// listBatches handles GET /v1/batches.
func (a *API) listBatches(c *call) error {
	f := store.BatchFilter{Limit: batchesPageSize, Now: a.Now()}
	if err := bindQuery(c.r.URL.Query(), map[string]*string{"id": &f.ID}); err != nil {
		return badRequestf("%s", err)
	}
	if f.ID != "" && !wire.IsOrderID(f.ID) {
		return badRequestf("%.64q is not a batch ID", f.ID)
	}
	all, err := a.Store.Batches(c.ctx(), f, c.requester())
	return c.respondOrFail(wire.Batches{Schema: wire.SchemaBatches, Batches: all}, err)
}

// lookUpBatches handles POST /v1/batch-lookup.
func (a *API) lookUpBatches(c *call, lookup wire.BatchLookup) error {
	if len(lookup.Batches) > wire.MaxBatchLookup {
		return badRequestf(`"batches" can have at most %d elements`, wire.MaxBatchLookup)
	}

	found := []wire.Batch{}
	seen := map[wire.BatchName]bool{}
	for _, name := range lookup.Batches {
		if seen[name] || wire.CheckName(name.Submitter) != nil || !wire.IsOrderID(name.ID) {
			continue
		}

		seen[name] = true
		if err := c.ctx().Err(); err != nil {
			return err
		}

		b, err := a.Store.Batch(c.ctx(), name.Submitter, name.ID, c.requester(), a.Now())
		if err == nil {
			found = append(found, b)
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}

	return c.respond(wire.Batches{Schema: wire.SchemaBatches, Batches: found})
}

// parseBatchPath returns the submitter and the batch ID from the path of the request.
func (c *call) parseBatchPath() (submitter, id string, err error) {
	submitter, id = c.r.PathValue("submitter"), c.r.PathValue("id")
	if err := wire.CheckName(submitter); err != nil {
		return "", "", badRequestf("submitter: %s", err)
	}
	if !wire.IsOrderID(id) {
		return "", "", badRequestf("%.64q is not a batch ID", id)
	}
	return submitter, id, nil
}

// wrapBatchNotFound puts the batch's name into a "not found" error.
func wrapBatchNotFound(err error, submitter, id string) error {
	if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: submitter + " has no batch " + id}}
}

// getBatch handles GET /v1/batches/{submitter}/{id}.
func (a *API) getBatch(c *call) error {
	submitter, id, err := c.parseBatchPath()
	if err != nil {
		return err
	}
	b, err := a.Store.Batch(c.ctx(), submitter, id, c.requester(), a.Now())
	b.Schema = wire.SchemaBatch
	return c.respondOrFail(b, wrapBatchNotFound(err, submitter, id))
}

// cancelBatch handles POST /v1/batches/{submitter}/{id}/cancel.
func (a *API) cancelBatch(c *call) error {
	submitter, id, err := c.parseBatchPath()
	if err != nil {
		return err
	}
	did, err := a.Store.CancelBatch(c.ctx(), submitter, id, c.requester(), a.Now())
	return c.respondOrFail(did, wrapBatchNotFound(err, submitter, id))
}

func checkSealedStop(s wire.SealedStop) error {
	switch {
	case !wire.IsMachineID(s.MachineID):
		return badRequestf("%.64q is not a machine ID", s.MachineID)
	case !wire.IsOrderID(s.OrderID):
		return badRequestf("%.64q is not an order ID", s.OrderID)
	case !bytes.HasPrefix(s.Sealed, sealedPrefix):
		return badRequestf(`"sealed" must be encrypted with age`)
	case len(s.Sealed) > wire.MaxSealedStop:
		return badRequestf("the encrypted stop request is %d bytes long (limit %d)", len(s.Sealed), wire.MaxSealedStop)
	}
	return nil
}

// submitOrderStops handles POST /v1/orders/stops. The machine decides whether it obeys a stop (R37).
func (a *API) submitOrderStops(c *call, s wire.StopSubmissions) error {
	if len(s.Stops) == 0 || len(s.Stops) > wire.MaxOrdersPerRequest {
		return badRequestf(`"stops" must have 1 to %d elements`, wire.MaxOrdersPerRequest)
	}

	for _, stop := range s.Stops {
		if err := checkSealedStop(stop); err != nil {
			return err
		}
	}

	if err := a.chargeExtraChanges(c, len(s.Stops)); err != nil {
		return err
	}

	did, err := a.Store.StopOrders(c.ctx(), s.Stops, c.requester(), a.Now())
	if err != nil {
		return err
	}

	for i, r := range did {
		switch {
		case r.Err != nil:
			did[i].Err = errNoOrder(s.Stops[i].MachineID, s.Stops[i].OrderID)
		case r.Order.IsClaimedOrRunning():
			a.metrics.orders.stopRequests.Inc()
		}
	}

	results, err := a.orderResultViews(c, did)
	return c.respondOrFail(wire.StopsSubmitted{Results: results}, err)
}

// getMachineOrderSupport handles POST /v1/orders/support.
func (a *API) getMachineOrderSupport(c *call, req wire.OrderSupportRequest) error {
	if len(req.MachineIDs) > wire.MaxOrderSupportMachines {
		return badRequestf(`"machines" can have at most %d elements`, wire.MaxOrderSupportMachines)
	}

	for _, id := range req.MachineIDs {
		if !wire.IsMachineID(id) {
			return badRequestf("%.64q is not a machine ID", id)
		}
	}

	out := wire.OrderSupport{MachinesByUTCOffset: map[string][]string{}, MachinesByLevel: map[wire.Level][]string{},
		OlderAgentMachines: []string{}, WithoutDepotPuts: []string{}, WithoutReleases: []string{}}
	lacking := map[string]*[]string{
		wire.FeatureBatches: &out.OlderAgentMachines, wire.FeatureDepotPuts: &out.WithoutDepotPuts, wire.FeatureReleases: &out.WithoutReleases,
	}
	for part := range slices.Chunk(req.MachineIDs, ordersPageSize) { // a row can take 64 KB
		rows, err := a.Store.MachinesByID(c.ctx(), part)
		if err != nil {
			return err
		}

		for _, id := range part {
			if r := rows[id]; r != nil && r.Reported.Facts[wire.FactUTCOffset] != "" {
				offset := r.Reported.Facts[wire.FactUTCOffset]
				out.MachinesByUTCOffset[offset] = append(out.MachinesByUTCOffset[offset], id)
			}
			if r := rows[id]; r != nil {
				out.MachinesByLevel[r.Reported.Level] = append(out.MachinesByLevel[r.Reported.Level], id)
			}
			if r := rows[id]; r != nil && r.Reported.IsTooOld() {
				out.TooOldMachines = append(out.TooOldMachines, id)
			}
			for feature, ids := range lacking {
				if r := rows[id]; r == nil || !slices.Contains(r.Reported.FeatureAnswers, feature) {
					*ids = append(*ids, id)
				}
			}
		}
	}

	return c.respond(out)
}
