package planeclient

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func batchPath(submitter, id string) string {
	return wire.PathBatches + "/" + url.PathEscape(submitter) + "/" + url.PathEscape(id)
}

// AgentSupport is what the plane says about a machine's agent. The fields after IsTooOld serve only the upgrade of such an agent.
// They are all true for a machine that has never checked in.
type AgentSupport struct {
	UTCOffset string // wire.FactUTCOffset, or ""
	IsTooOld  bool   // see wire.Level.IsTooOld

	PredatesBatches, LacksDepotPuts, LacksCompression bool
}

// AgentSupport describes the agents of these machines, by ID.
func (c *Client) AgentSupport(ctx context.Context, machines []string) (map[string]AgentSupport, error) {
	agents := map[string]AgentSupport{}
	mark := func(ids []string, change func(*AgentSupport)) {
		for _, id := range ids {
			agent := agents[id]
			change(&agent)
			agents[id] = agent
		}
	}

	for part := range slices.Chunk(machines, wire.MaxOrderSupportMachines) {
		answer, err := c.request[wire.OrderSupport](ctx, "POST", wire.PathOrderSupport, wire.OrderSupportRequest{MachineIDs: part})
		if err != nil {
			return nil, err
		}

		for offset, ids := range answer.MachinesByUTCOffset {
			mark(ids, func(a *AgentSupport) { a.UTCOffset = offset })
		}
		mark(answer.OlderAgentMachines, func(a *AgentSupport) { a.PredatesBatches = true })
		mark(answer.WithoutDepotPuts, func(a *AgentSupport) { a.LacksDepotPuts = true })
		mark(answer.WithoutReleases, func(a *AgentSupport) { a.LacksCompression = true }) // both came in the same version

		// The plane of 0.1.0-3948 still supports LevelStated.
		tooOld := slices.Concat(answer.TooOldMachines, answer.MachinesByLevel[wire.LevelStated])
		mark(tooOld, func(a *AgentSupport) { a.IsTooOld = true })
	}

	return agents, nil
}

// SubmitBatch sends one part of a batch, and returns one result for each of its orders. It retries once if no answer
// arrives, which is safe because the plane recognizes the orders by their IDs.
func (c *Client) SubmitBatch(ctx context.Context, s *wire.BatchSubmission) (Unverified[[]wire.OrderResult], error) {
	answer, err := c.request[wire.BatchSubmitted](ctx, "POST", wire.PathBatches, s)
	if err != nil && fault.Of(err).Code == codeUnreachable && ctx.Err() == nil {
		answer, err = c.request[wire.BatchSubmitted](ctx, "POST", wire.PathBatches, s)
	}
	if err != nil {
		return Unverified[[]wire.OrderResult]{}, err
	}
	return Unverified[[]wire.OrderResult]{answer.Results}, c.checkResultsMatchOrders(answer.Results,
		len(s.Orders), func(i int) (string, string) { return s.Orders[i].MachineID, s.Orders[i].ID })
}

// SubmitOrderStops sends at most wire.MaxOrdersPerRequest stops, and returns one result for each.
func (c *Client) SubmitOrderStops(ctx context.Context, stops []wire.SealedStop) (Unverified[[]wire.OrderResult], error) {
	answer, err := c.request[wire.StopsSubmitted](ctx, "POST", wire.PathOrderStops, wire.StopSubmissions{Stops: stops})
	if err != nil {
		return Unverified[[]wire.OrderResult]{}, err
	}
	return Unverified[[]wire.OrderResult]{answer.Results}, c.checkResultsMatchOrders(answer.Results, len(stops), func(i int) (string, string) {
		return stops[i].MachineID, stops[i].OrderID
	})
}

// ResultError returns the error of one order of a request, or nil. It is the error that a request for that order alone
// would return.
func (c *Client) ResultError(r wire.OrderResult) error {
	if r.Error == nil {
		return nil
	}

	status := http.StatusConflict
	switch r.Error.Code {
	case wire.CodeNotFound:
		status = http.StatusNotFound
	case wire.CodeDeleted:
		status = http.StatusGone
	case wire.CodeBadRequest:
		status = http.StatusBadRequest
	case wire.CodeInternal:
		status = http.StatusInternalServerError
	}

	return c.refusalError(&http.Response{StatusCode: status}, *r.Error)
}

// checkResultsMatchOrders refuses an answer that is about other orders than the request.
func (c *Client) checkResultsMatchOrders(results []wire.OrderResult, want int, sent func(i int) (machine, id string)) error {
	mismatch := fault.New(fault.Unreachable, "not_a_plane", "the response from the plane %s does not match the orders that fleet sent", c.url)
	if len(results) != want {
		return mismatch
	}

	for i, r := range results {
		machine, id := sent(i)
		isForThisOrder := r.Order != nil && r.Order.Machine == machine && r.Order.ID == id
		if r.Error == nil && !isForThisOrder {
			return mismatch
		}
		clearLocalFields(r.Order)
	}

	return nil
}

// BatchesWithID returns the batches with this ID that the caller may see, the latest first. An empty ID selects all.
func (c *Client) BatchesWithID(ctx context.Context, id string) ([]wire.Batch, error) {
	path := wire.PathBatches
	if id != "" {
		path += "?" + url.Values{"id": {id}}.Encode()
	}
	answer, err := c.request[wire.Batches](ctx, "GET", path, nil)
	return answer.Batches, err
}

// Batch returns one batch.
func (c *Client) Batch(ctx context.Context, submitter, id string) (wire.Batch, error) {
	return c.request[wire.Batch](ctx, "GET", batchPath(submitter, id), nil)
}

// LookUpBatches is Batch for many names at once. The result has nil for a batch that the plane lacks.
func (c *Client) LookUpBatches(ctx context.Context, names []wire.BatchName) (map[wire.BatchName]*wire.Batch, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	found := map[wire.BatchName]*wire.Batch{}
	for part := range slices.Chunk(names, wire.MaxBatchLookup) {
		resp, err := c.sendWithRelogin(ctx, "POST", wire.PathBatchLookup, wire.BatchLookup{Batches: part})
		if err != nil {
			return nil, err
		}

		var answer wire.Batches
		if err := c.decode(ctx, resp, 4*maxResponseBytes, &answer); err != nil {
			return nil, err
		}

		for _, name := range part {
			found[name] = nil
		}

		for _, b := range answer.Batches {
			found[wire.BatchName{Submitter: b.Submitter, ID: b.ID}] = &b
		}
	}

	return found, nil
}

// CancelBatch cancels the waiting orders of a batch.
func (c *Client) CancelBatch(ctx context.Context, submitter, id string) (wire.BatchCancelAnswer, error) {
	return c.request[wire.BatchCancelAnswer](ctx, "POST", batchPath(submitter, id)+"/cancel", struct{}{})
}
