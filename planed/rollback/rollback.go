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
func (d *Detector) CheckReceipt(ctx context.Context, text, witness string) error {
	r, ok := parseReceipt(d.ReceiptMACKey, text)
	if !ok || d.wasChecked(text) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	contained, err := d.checkAndRecordRollback(ctx, r, witness)
	if err != nil {
		return err
	}

	// Another replica may have issued a newer receipt than this one has. The witness must not trade it for an older one.
	if old := d.latestReceipt.Load(); contained && old != nil && r.head.Seq > old.head.Seq {
		d.latestReceipt.CompareAndSwap(old, &issuedReceipt{r, text, old.storeReadAt})
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	if d.checkedReceipts == nil || len(d.checkedReceipts) == maxVerified {
		d.checkedReceipts = map[string]bool{}
	}

	d.checkedReceipts[text] = true
	return nil
}

func (d *Detector) wasChecked(text string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.checkedReceipts[text]
}

// checkAndRecordRollback reports whether the store contains the receipt's head, and records a rollback if that is news.
func (d *Detector) checkAndRecordRollback(ctx context.Context, r receipt, witness string) (contained bool, err error) {
	if contained, err = LogContains(ctx, d.Store, r.head); contained || err != nil {
		return contained, err
	}
	timeline, err := d.Store.Timeline(ctx)
	if err != nil || r.epoch < timeline.EpochMilli {
		return false, err
	}
	return false, d.RecordEvidence(ctx, store.RollbackEvidence{Epoch: r.epoch, LostEntrySeq: r.head.Seq, Witness: witness})
}

// RecordEvidence records evidence that needs no authentication.
func (d *Detector) RecordEvidence(ctx context.Context, e store.RollbackEvidence) error {
	noted, err := d.Store.RecordRollback(ctx, e, time.Now())
	if noted {
		d.Log.Error("the store has lost entries; holding older orders until planed recover-rollback runs", "entry", e.LostEntrySeq, "witness", e.Witness)
	}
	return err
}

// CheckOwnReceipt judges the latest receipt that this process has issued.
func (d *Detector) CheckOwnReceipt(ctx context.Context) error {
	own := d.latestReceipt.Load()
	if own == nil {
		return nil
	}
	_, err := d.checkAndRecordRollback(ctx, own.receipt, "replica")
	return err
}

// RecentReceipt returns a receipt that is at most about a second old.
func (d *Detector) RecentReceipt(ctx context.Context) (string, error) {
	old := d.latestReceipt.Load()
	if old == nil {
		return d.RefreshReceipt(ctx)
	}
	// Renewing storeReadAt first lets only one of many concurrent requests read the store.
	if time.Since(old.storeReadAt) < staleAfter || !d.latestReceipt.CompareAndSwap(old, &issuedReceipt{old.receipt, old.text, time.Now()}) {
		return old.text, nil
	}
	return d.RefreshReceipt(ctx)
}

// RefreshReceipt returns a receipt for the current head, after judging the previous one.
func (d *Detector) RefreshReceipt(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	old := d.latestReceipt.Load()
	// Read the epoch first. A later epoch with an earlier head would report a loss that was already acknowledged.
	timeline, err := d.Store.Timeline(ctx)
	if err != nil {
		return "", err
	}

	head, err := d.Store.AuditHead(ctx)
	if err != nil {
		return "", err
	}

	next := &issuedReceipt{receipt: receipt{timeline.EpochMilli, head}, storeReadAt: time.Now()}
	next.text = next.encode(d.ReceiptMACKey)
	if old != nil && old.text != next.text {
		if _, err := d.checkAndRecordRollback(ctx, old.receipt, "replica"); err != nil {
			return "", err
		}
	}

	// If this fails, the other goroutine's receipt stays until it is judged.
	d.latestReceipt.CompareAndSwap(old, next)
	return next.text, nil
}
