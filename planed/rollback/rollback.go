// Package rollback notices that the plane's store has gone back in time, as it does after a snapshot rollback, a failover
// to a lagging standby, or pg_restore (R55).
//
// Witnesses remember a recent head of the audit log: agents, workstations, running replicas and the audit sink. The log is a
// hash chain, so a store that does not contain such a head has lost changes.
//
// # Invariants
//
//   - Only the plane's own statements are evidence. Agents and workstations hold a receipt, which is a head with an HMAC.
//     Presenting one needs no credential, because the rollback may have removed that credential.
//   - A receipt names only a durable entry, so a crash cannot make it wrong.
//   - A witness gets a new receipt only after its previous one was judged.
//   - Each loss is reported once. A restore and a noticed rollback each begin a new store.Timeline.EpochMilli, and receipts from
//     earlier epochs are ignored. Rolling back again also rolls back the epoch, so that is noticed too.
//   - A pruned head counts as contained.
//
// # What goes unnoticed
//
// The plane cannot notice a rollback until a witness of a lost entry contacts it, and hands out orders until then. Released
// agents and workstations are not witnesses. Neither is one that rolled back together with the store. A store from before the
// receipt key was created, or before the last change between a file and PostgreSQL, has another key.
//
// The package must not know HTTP or any particular store.
package rollback

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

const (
	// staleAfter is how long the Detector keeps handing out one receipt without reading the store.
	staleAfter = time.Second
	// readTimeout limits how long a request waits for the Detector.
	readTimeout = 2 * time.Second
	// maxVerified limits the receipts that the Detector remembers as harmless.
	maxVerified = 4096
)

// Log is the audit log of a store.
type Log interface {
	Audit(ctx context.Context, f store.AuditFilter) (wire.Audit, error)
}

// Store is the part of the plane's store that a Detector uses.
type Store interface {
	Log
	AuditHead(ctx context.Context) (wire.AuditHead, error)
	Timeline(ctx context.Context) (store.Timeline, error)
	RecordRollback(ctx context.Context, e store.RollbackEvidence, now time.Time) (bool, error)
}

// LogContains reports whether the log contains a head, or has pruned it. head.Hash can be a prefix of the hash.
func LogContains(ctx context.Context, log Log, head wire.AuditHead) (bool, error) {
	if head.Seq == 0 {
		return true, nil
	}

	page, err := log.Audit(ctx, store.AuditFilter{AfterSeq: head.Seq - 1, Limit: 1})
	if err != nil || len(page.Entries) == 0 {
		return false, err
	}

	switch e := page.Entries[0]; e.Seq {
	case head.Seq:
		return strings.HasPrefix(e.Hash, head.Hash), nil
	case head.Seq + 1:
		return strings.HasPrefix(e.PrevHash, head.Hash), nil
	}

	return true, nil
}

// Detector issues and judges receipts. It is safe for concurrent use.
type Detector struct {
	Store         Store
	ReceiptMACKey []byte // the same on all replicas, and across restarts
	Log           hclog.Logger

	latestReceipt atomic.Pointer[issuedReceipt]

	mu              sync.Mutex
	checkedReceipts map[string]bool
}

// issuedReceipt is the receipt that the Detector currently hands out.
type issuedReceipt struct {
	receipt
	text        string
	storeReadAt time.Time
}

// CheckReceipt records a rollback if the text is an authentic receipt for a lost entry. It ignores any other text. After an
// error, the witness must keep its receipt.
func (w *Detector) CheckReceipt(ctx context.Context, text, witness string) error {
	r, ok := parseReceipt(w.ReceiptMACKey, text)
	if !ok || w.wasChecked(text) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	contained, err := w.checkAndRecordRollback(ctx, r, witness)
	if err != nil {
		return err
	}

	// Another replica may have issued a newer receipt than this one has. The witness must not trade it for an older one.
	if old := w.latestReceipt.Load(); contained && old != nil && r.head.Seq > old.head.Seq {
		w.latestReceipt.CompareAndSwap(old, &issuedReceipt{r, text, old.storeReadAt})
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if w.checkedReceipts == nil || len(w.checkedReceipts) == maxVerified {
		w.checkedReceipts = map[string]bool{}
	}

	w.checkedReceipts[text] = true
	return nil
}

func (w *Detector) wasChecked(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.checkedReceipts[text]
}

// checkAndRecordRollback reports whether the store contains the receipt's head, and records a rollback if that is news.
func (w *Detector) checkAndRecordRollback(ctx context.Context, r receipt, witness string) (contained bool, err error) {
	if contained, err = LogContains(ctx, w.Store, r.head); contained || err != nil {
		return contained, err
	}
	timeline, err := w.Store.Timeline(ctx)
	if err != nil || r.epoch < timeline.EpochMilli {
		return false, err
	}
	return false, w.RecordEvidence(ctx, store.RollbackEvidence{Epoch: r.epoch, LostEntrySeq: r.head.Seq, Witness: witness})
}

// RecordEvidence records evidence that needs no authentication.
func (w *Detector) RecordEvidence(ctx context.Context, e store.RollbackEvidence) error {
	noted, err := w.Store.RecordRollback(ctx, e, time.Now())
	if noted {
		w.Log.Error("the store has lost entries; holding older orders until planed recover-rollback runs", "entry", e.LostEntrySeq, "witness", e.Witness)
	}
	return err
}

// CheckOwnReceipt judges the latest receipt that this process has issued.
func (w *Detector) CheckOwnReceipt(ctx context.Context) error {
	own := w.latestReceipt.Load()
	if own == nil {
		return nil
	}
	_, err := w.checkAndRecordRollback(ctx, own.receipt, "replica")
	return err
}

// RecentReceipt returns a receipt that is at most about a second old.
func (w *Detector) RecentReceipt(ctx context.Context) (string, error) {
	old := w.latestReceipt.Load()
	if old == nil {
		return w.RefreshReceipt(ctx)
	}
	// Renewing storeReadAt first lets only one of many concurrent requests read the store.
	if time.Since(old.storeReadAt) < staleAfter || !w.latestReceipt.CompareAndSwap(old, &issuedReceipt{old.receipt, old.text, time.Now()}) {
		return old.text, nil
	}
	return w.RefreshReceipt(ctx)
}

// RefreshReceipt returns a receipt for the current head, after judging the previous one.
func (w *Detector) RefreshReceipt(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	old := w.latestReceipt.Load()
	// Read the epoch first. A later epoch with an earlier head would report a loss that was already acknowledged.
	timeline, err := w.Store.Timeline(ctx)
	if err != nil {
		return "", err
	}

	head, err := w.Store.AuditHead(ctx)
	if err != nil {
		return "", err
	}

	next := &issuedReceipt{receipt: receipt{timeline.EpochMilli, head}, storeReadAt: time.Now()}
	next.text = next.encode(w.ReceiptMACKey)
	if old != nil && old.text != next.text {
		if _, err := w.checkAndRecordRollback(ctx, old.receipt, "replica"); err != nil {
			return "", err
		}
	}

	// If this fails, the other goroutine's receipt stays until it is judged.
	w.latestReceipt.CompareAndSwap(old, next)
	return next.text, nil
}
