package order

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

// watchOrders shows the list until the context ends. If the plane does not answer, it reports this once and tries
// again.
func watchOrders(ctx context.Context, c *command.Call, fetch func(context.Context) ([]wire.OrderRecord, error)) error {
	draw := newChangePrinter(c)
	if !c.JSONLines && termtable.CanRedraw(c) {
		draw = func(orders []wire.OrderRecord) error { return termtable.Redraw(c, orderGrid(orders, time.Now())) }
	}
	return termtable.PollAndDraw(ctx, c, fetch, draw)
}

// newChangePrinter returns a function that prints the orders that are new or have changed, the oldest first.
func newChangePrinter(c *command.Call) func([]wire.OrderRecord) error {
	before := map[[2]string]string{}
	return func(orders []wire.OrderRecord) error {
		now := make(map[[2]string]string, len(orders))
		for _, o := range slices.Backward(orders) {
			key := [2]string{o.Machine, o.ID}
			now[key] = phrase.DescribeOrderState(o)
			if o.Exit != nil {
				now[key] += fmt.Sprintf("  %d", *o.Exit)
			}

			var err error
			switch {
			case before[key] == now[key]:
			case c.JSONLines:
				err = printOrder(c, o)
			default:
				_, err = c.Stdout.Printf("%s  %s\n", phrase.QualifiedOrderID(o), now[key])
			}
			if err != nil {
				return err
			}
		}

		before = now
		return nil
	}
}
