package web

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// shownBatch is a batch as the pages show it.
type shownBatch struct {
	wire.Batch
	Running, Waiting, Cancelled int
}

func showBatch(b wire.Batch) shownBatch {
	states := b.Counts.States
	return shownBatch{
		Batch:     b,
		Running:   states[wire.OrderClaimed] + states[wire.OrderRunning],
		Waiting:   states[wire.OrderWaiting],
		Cancelled: states[wire.OrderCancelled],
	}
}

// barPart is one colored part of a progress bar, whose width is the number of orders.
type barPart struct {
	Class     string
	From, Len int
}

// Bar returns the parts of the batch's progress bar. The waiting orders are the rest.
func (b shownBatch) Bar() []barPart {
	parts := []barPart{
		{Class: "succeeded", Len: b.Counts.Succeeded},
		{Class: "failed", Len: b.Counts.Failed},
		{Class: "running", Len: b.Running},
		{Class: "cancelled", Len: b.Cancelled},
	}
	for i := 1; i < len(parts); i++ {
		parts[i].From = parts[i-1].From + parts[i-1].Len
	}
	return parts
}

// PacingWords describes each limit of the batch's pacing.
func (b shownBatch) PacingWords() (words []string) {
	add := func(n int, one, several string) {
		switch {
		case n == 1:
			words = append(words, one)
		case n > 1:
			words = append(words, fmt.Sprintf(several, n))
		}
	}
	add(b.Pacing.Canary, "1 canary", "%d canaries")
	add(b.Pacing.Parallel, "1 at a time", "%d at a time")
	add(b.Pacing.MaxFailed, "stops after 1 failure", "stops after %d failures")
	return words
}

// batchList is the data for the Batches page.
type batchList struct{ Batches []shownBatch }

// batches handles GET /batches. It shows the latest batches that the person is allowed to see.
func (p *Pages) batches(r *http.Request, v visitor) (any, error) {
	all, err := p.Store.Batches(r.Context(), store.BatchFilter{Limit: pageRows, Now: p.Now()}, v.by())
	out := &batchList{}
	for _, b := range all {
		out.Batches = append(out.Batches, showBatch(b))
	}
	return out, err
}

// batchPage is the data for the Batch page.
type batchPage struct {
	Batch shownBatch
	orderList
}

var errNoBatch = &refusal{http.StatusNotFound, "There is no such batch."}

// batch handles GET /batches/{submitter}/{id}.
func (p *Pages) batch(r *http.Request, v visitor) (any, error) {
	submitter, id := r.PathValue("submitter"), r.PathValue("id")
	if wire.CheckName(submitter) != nil || !wire.IsOrderID(id) {
		return nil, badAddress("batch")
	}
	from, err := before(r)
	if err != nil {
		return nil, err
	}
	b, err := p.Store.Batch(r.Context(), submitter, id, v.by(), p.Now())
	if errors.Is(err, store.ErrNotFound) {
		return nil, errNoBatch
	}
	if err != nil {
		return nil, err
	}
	out := &batchPage{Batch: showBatch(b)}
	out.Failed = r.FormValue("state") == "failed"
	filter := store.OrderFilter{Batch: id, Submitter: submitter, Failed: out.Failed, Before: from, Limit: pageRows}
	var next uint64
	out.Orders, next, err = p.findOrders(r.Context(), filter, v)
	if next != 0 {
		out.Next = nextPage(r, "before", strconv.FormatUint(next, 10))
	}
	return out, err
}
