package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// shownBatch is a batch as the pages show it.
type shownBatch struct {
	wire.Batch
	Running, Waiting, Cancelled int
	Scope                       string // for which machines it is
}

// Title returns what the pages call the batch.
func (b shownBatch) Title() string { return batchOrOrderTitle(b.About.Title(), b.ID) }

// batchOrOrderTitle returns what the pages call a batch or an order. Only its ID tells one run from another.
func batchOrOrderTitle(kind, id string) string {
	switch {
	case kind == "":
		return id
	case kind == wire.KindRelay:
		return "relayed connection"
	case kind == wire.KindRun:
		return kind + " " + id
	}
	return kind
}

// maxNames is how many machines a line names before it counts the others.
const maxNames = 3

// abbreviateNames names the first of "count" machines.
func abbreviateNames(names []string, count int) string {
	names = names[:min(len(names), maxNames)]
	if count > len(names) {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), count-len(names))
	}
	return strings.Join(names, ", ")
}

// describeSelection says which machines were chosen, or returns "" if about does not say it. about can be nil.
func describeSelection(about *wire.BatchAbout) string {
	switch {
	case about == nil:
		return ""
	case about.All:
		return "all machines"
	}
	return cmp.Or(about.LabelSelector, abbreviateNames(about.MachineNames, len(about.MachineNames)))
}

// shownBatchWithScope is newShownBatch with the scope. It names the machines of a batch that was not for a selector.
func (p *Pages) shownBatchWithScope(ctx context.Context, b wire.Batch, v signedInUser) (shownBatch, error) {
	shown := newShownBatch(b)
	if shown.Scope = describeSelection(b.About); shown.Scope != "" && !b.About.IsCatchUp {
		return shown, nil
	}

	orders, _, err := p.Store.Orders(ctx, store.OrderFilter{Batch: b.ID, Submitter: b.Submitter, Limit: maxNames, Now: p.Now()}, v.requester())
	var names []string
	for _, o := range orders {
		_, name := p.machineAndDisplayName(ctx, o.Machine)
		names = append(names, name)
	}

	slices.Sort(names)
	shown.Scope = abbreviateNames(names, b.Counts.All)
	return shown, err
}

func newShownBatch(b wire.Batch) shownBatch {
	states := b.Counts.States
	return shownBatch{
		Batch:     b,
		Running:   states[wire.OrderClaimed] + states[wire.OrderRunning],
		Waiting:   states[wire.OrderWaiting],
		Cancelled: states[wire.OrderCancelled],
	}
}

// progressBarPart is one colored part of a progress bar, whose width is the number of orders.
type progressBarPart struct {
	Class     string
	From, Len int
}

// Bar returns the parts of the batch's progress bar. The waiting orders are the rest.
func (b shownBatch) Bar() []progressBarPart {
	return stackBarParts([]progressBarPart{
		{Class: "succeeded", Len: b.Counts.Succeeded},
		{Class: "failed", Len: b.Counts.Failed},
		{Class: "running", Len: b.Running},
		{Class: "cancelled", Len: b.Cancelled},
	})
}

// stackBarParts lets each part begin where the one before it ends.
func stackBarParts(parts []progressBarPart) []progressBarPart {
	for i := 1; i < len(parts); i++ {
		parts[i].From = parts[i-1].From + parts[i-1].Len
	}
	return parts
}

// DescribePacing describes each limit of the batch's pacing.
func (b shownBatch) DescribePacing() (descriptions []string) {
	add := func(n int, one, several string) {
		switch {
		case n == 1:
			descriptions = append(descriptions, one)
		case n > 1:
			descriptions = append(descriptions, fmt.Sprintf(several, n))
		}
	}

	add(b.Pacing.Canary, "1 canary", "%d canaries")
	add(b.Pacing.Parallel, "1 at a time", "%d at a time")
	add(b.Pacing.MaxFailed, "stops after 1 failure", "stops after %d failures")
	return descriptions
}

// batchList is the data for the Batches page.
type batchList struct{ Batches []shownBatch }

// batchListData handles GET /batches. It shows the latest batches that the person is allowed to see.
func (p *Pages) batchListData(r *http.Request, v signedInUser) (any, error) {
	all, err := p.Store.Batches(r.Context(), store.BatchFilter{Limit: pageRows, Now: p.Now()}, v.requester())
	out := &batchList{}
	for _, b := range all {
		shown, err := p.shownBatchWithScope(r.Context(), b, v)
		if err != nil {
			return nil, err
		}
		out.Batches = append(out.Batches, shown)
	}
	return out, err
}

// batchPage is the data for the Batch page.
type batchPage struct {
	Batch shownBatch
	orderList
}

var errNoBatch = &pageError{http.StatusNotFound, "There is no such batch."}

// batchPageData handles GET /batches/{submitter}/{id}.
func (p *Pages) batchPageData(r *http.Request, v signedInUser) (any, error) {
	submitter, id := r.PathValue("submitter"), r.PathValue("id")
	if wire.CheckName(submitter) != nil || !wire.IsOrderID(id) {
		return nil, badURLError("batch")
	}

	from, err := parseBeforeCursor(r)
	if err != nil {
		return nil, err
	}

	b, err := p.Store.Batch(r.Context(), submitter, id, v.requester(), p.Now())
	if errors.Is(err, store.ErrNotFound) {
		return nil, errNoBatch
	}
	if err != nil {
		return nil, err
	}

	out := &batchPage{}
	if out.Batch, err = p.shownBatchWithScope(r.Context(), b, v); err != nil {
		return nil, err
	}

	out.OfBatch = true
	out.Failed = r.FormValue("state") == "failed"
	filter := store.OrderFilter{Batch: id, Submitter: submitter, Failed: out.Failed, BeforeNumber: from, Limit: pageRows}
	var next uint64
	out.Orders, next, err = p.findOrders(r.Context(), filter, v)
	if next != 0 {
		out.Next = nextPageQuery(r, "before", strconv.FormatUint(next, 10))
	}

	return out, err
}
