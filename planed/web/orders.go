package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/store"
)

// shownOrder is an order as the pages show it.
type shownOrder struct {
	wire.OrderRecord
	Failed bool
}

// orderList is the data for the Orders page.
type orderList struct {
	Machine string // the filter
	Failed  bool
	Orders  []shownOrder
	Next    string // link to older orders
}

// orders handles GET /orders. It shows the latest orders that the person is allowed to see.
func (p *Pages) orders(r *http.Request, v visitor) (any, error) {
	out := &orderList{Machine: r.FormValue("machine"), Failed: r.FormValue("state") == "failed"}
	if out.Machine != "" && !wire.IsMachineID(out.Machine) {
		return nil, badAddress("machine ID")
	}
	n, err := before(r)
	if err != nil {
		return nil, err
	}
	if out.Orders, n, err = p.findOrders(r.Context(), store.OrderFilter{Machine: out.Machine, Failed: out.Failed, Before: n, Limit: pageRows}, v); n != 0 {
		out.Next = nextPage(r, "before", strconv.FormatUint(n, 10))
	}
	return out, err
}

func (p *Pages) findOrders(ctx context.Context, f store.OrderFilter, v visitor) (shown []shownOrder, next uint64, err error) {
	f.Now = p.Now()
	all, next, err := p.Store.Orders(ctx, f, v.by())
	for _, o := range all {
		shown = append(shown, shownOrder{o.View(nil, p.machineName(ctx, o.Machine), f.Now, p.Store.Epoch().Opened), o.Failed(f.Now)})
	}
	return shown, next, err
}

// machineName returns a machine's name, even if the machine was deleted. It falls back to the ID.
func (p *Pages) machineName(ctx context.Context, id string) string {
	m, err := p.Store.Machine(ctx, id)
	if gone, ok := errors.AsType[*store.GoneError](err); ok {
		return cmp.Or(gone.Deleted.Name, id)
	}
	if err != nil {
		return id
	}
	return cmp.Or(m.Name, id)
}
