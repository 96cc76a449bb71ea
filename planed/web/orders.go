package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// shownOrder is an order as the pages show it.
type shownOrder struct {
	wire.OrderRecord
	Failed bool
}

// Title returns what the pages call the order.
func (o shownOrder) Title() string {
	return batchOrOrderTitle(o.OrderRecord.Title(), cmp.Or(o.Batch, o.ID))
}

// TitleHasID reports whether the title already names the order's batch.
func (o shownOrder) TitleHasID() bool { return strings.HasSuffix(o.Title(), o.Batch) }

// orderList is the data for the Orders page.
type orderList struct {
	OfBatch bool   // the page says which batch all orders belong to
	Machine string // the filter
	Failed  bool
	Orders  []shownOrder
	Next    string // link to older orders
}

// orderListData handles GET /orders. It shows the latest orders that the person is allowed to see.
func (p *Pages) orderListData(r *http.Request, v signedInUser) (any, error) {
	out := &orderList{Machine: r.FormValue("machine"), Failed: r.FormValue("state") == "failed"}
	if out.Machine != "" && !wire.IsMachineID(out.Machine) {
		return nil, badURLError("machine ID")
	}

	n, err := parseBeforeCursor(r)
	if err != nil {
		return nil, err
	}

	if out.Orders, n, err = p.findOrders(r.Context(), store.OrderFilter{Machine: out.Machine,
		Unresolved: out.Failed, BeforeNumber: n, Limit: pageRows}, v); n != 0 {
		out.Next = nextPageQuery(r, "before", strconv.FormatUint(n, 10))
	}

	return out, err
}

func (p *Pages) findOrders(ctx context.Context, f store.OrderFilter, v signedInUser) (shown []shownOrder, next uint64, err error) {
	f.Now = p.Now()
	all, next, err := p.Store.Orders(ctx, f, v.requester())
	return p.toShownOrders(ctx, all, f.Now), next, err
}

func (p *Pages) toShownOrders(ctx context.Context, all []*order.Order, now time.Time) (shown []shownOrder) {
	for _, o := range all {
		m, name := p.machineAndDisplayName(ctx, o.Machine)
		shown = append(shown, shownOrder{o.View(m, name, now, p.Store.Epoch().StoreOpenedAt), o.Failed(now)})
	}
	return shown
}

// machineAndDisplayName returns a machine and its name. If the machine was deleted, it returns only the name. The name falls back
// to the ID.
func (p *Pages) machineAndDisplayName(ctx context.Context, id string) (*wire.Machine, string) {
	row, err := p.Store.Machine(ctx, id)
	if gone, ok := errors.AsType[*store.MachineDeletedError](err); ok {
		return nil, cmp.Or(gone.Deleted.Name, id)
	}
	if err != nil {
		return nil, id
	}
	return new(row.View(p.MachinePolicy, p.Store.Epoch(), p.Now())), cmp.Or(row.Name, id)
}
