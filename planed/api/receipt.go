package api

import (
	"context"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// judgeReceipt runs before authentication, because a rollback may have removed the caller's credential or gate token.
func (a *API) judgeReceipt(rt *Route, c *call) {
	presented := c.r.Header[wire.HeaderReceipt]
	if len(presented) != 1 || a.RollbackWatch == nil {
		return
	}
	err := a.RollbackWatch.CheckReceipt(c.ctx(), presented[0], "client")
	if err == nil && rt.Caller != Public && rt.Caller != Enrolling {
		c.receipts = a.RollbackWatch
	}
}

// setReceiptHeader must be called only for an authenticated caller. A user who changes something gets a receipt that covers the
// change. Without a receipt, the caller keeps its previous one, so errors are ignored.
func (c *call) setReceiptHeader() {
	if c.receipts == nil {
		return
	}
	issue := c.receipts.Receipt
	if c.needsFreshReceipt || (c.principal.Kind != "" && c.r.Method != http.MethodGet) {
		issue = c.receipts.Refresh
	}
	if text, err := issue(c.ctx()); err == nil && text != c.r.Header.Get(wire.HeaderReceipt) {
		c.w.Header().Set(wire.HeaderReceipt, text)
	}
}

// checkForRollback keeps a replica from handing out an order in the second between a failover and its next synchronization.
func (a *API) checkForRollback(ctx context.Context) error {
	if a.Replica == nil || a.RollbackWatch == nil {
		return nil
	}
	return a.RollbackWatch.CheckOwnReceipt(ctx)
}

func (a *API) addRollback(ctx context.Context, _ machine.Requester, doc *wire.Overview) error {
	timeline, err := a.Store.Timeline(ctx)
	if r := timeline.Rollback; r != nil {
		doc.StoreRollback = &wire.Rollback{NoticedAt: wire.Time{Time: r.NoticedAt}, HasAuditLogCopy: len(r.Logs) > 0}
	}
	return err
}
