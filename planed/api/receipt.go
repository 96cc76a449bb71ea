package api

import (
	"context"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// checkRollbackReceipt runs before authentication, because a rollback may have removed the caller's credential or gate token.
func (a *API) checkRollbackReceipt(rt *Route, c *call) {
	presented := c.r.Header[wire.HeaderReceipt]
	if len(presented) != 1 || a.RollbackDetector == nil {
		return
	}
	err := a.RollbackDetector.CheckReceipt(c.ctx(), presented[0], "client")
	if err == nil && rt.Caller != Public && rt.Caller != Enrolling {
		c.receiptIssuer = a.RollbackDetector
	}
}

// setRollbackReceiptHeader must be called only for an authenticated caller. A user who changes something gets a receipt
// that covers the change. Without a receipt, the caller keeps its previous one, so errors are ignored.
func (c *call) setRollbackReceiptHeader() {
	if c.receiptIssuer == nil {
		return
	}
	issue := c.receiptIssuer.RecentReceipt
	mayBeChangeByUser := c.principal.Kind != "" && c.r.Method != http.MethodGet
	if c.needsLatestReceipt || mayBeChangeByUser {
		issue = c.receiptIssuer.RefreshReceipt
	}
	if text, err := issue(c.ctx()); err == nil && text != c.r.Header.Get(wire.HeaderReceipt) {
		c.w.Header().Set(wire.HeaderReceipt, text)
	}
}

// checkReplicaForRollback keeps a replica from handing out an order in the second between a failover and its next synchronization.
func (a *API) checkReplicaForRollback(ctx context.Context) error {
	if a.Replica == nil || a.RollbackDetector == nil {
		return nil
	}
	return a.RollbackDetector.CheckOwnReceipt(ctx)
}

func (a *API) addRollbackStatus(ctx context.Context, _ machine.Requester, doc *wire.Overview) error {
	timeline, err := a.Store.Timeline(ctx)
	if r := timeline.UnresolvedRollback; r != nil {
		doc.StoreRollback = &wire.Rollback{NoticedAt: wire.Time{Time: r.NoticedAt}, HasAuditLogCopy: len(r.SetAsideLogs) > 0}
	}
	return err
}
