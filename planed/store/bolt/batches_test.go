package bolt

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

var batchTables = []kvstore.Table{kvstore.OrderExtras, kvstore.HiddenOrders, kvstore.OrderStops,
	kvstore.Recalls, kvstore.FastPolls, kvstore.Batches, kvstore.BatchIDs, kvstore.BatchOrders}

func BenchmarkBatch(b *testing.B) {
	s, err := Open(filepath.Join(b.TempDir(), "plane.db"), Options{Create: true, Now: storetest.NewClock(storetest.Base).Now})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	storetest.BenchmarkBatch(b, s)
}

// pacedStore is a store with the batch "up" for three machines. The first machine has claimed its order.
type pacedStore struct {
	*Store
	t     *testing.T
	clock *storetest.Clock
	boxes []*storetest.Box
}

func newPacedStore(t *testing.T, pacing wire.Pacing) *pacedStore {
	t.Helper()
	p := &pacedStore{t: t, clock: storetest.NewClock(storetest.Base)}
	p.Store = open(t, filepath.Join(t.TempDir(), "plane.db"), Options{Create: true, Now: p.clock.Now})
	p.boxes = storetest.ManyBoxes(t, p.Store, 3)
	storetest.SubmitTo(t, p.Store, "up", pacing, p.boxes)
	if !p.gets(0, storetest.Base) {
		t.Fatal("the first machine gets no order")
	}
	return p
}

func (p *pacedStore) gets(box int, at time.Time) bool {
	p.t.Helper()
	req := p.boxes[box].Request()
	req.At = at
	offer, err := p.ClaimOrder(p.t.Context(), req, order.Claim{MachineIdle: true})
	if err != nil {
		p.t.Fatal(err)
	}
	return offer.Order != nil
}

func (p *pacedStore) reopen(o Options) {
	p.Close()
	o.Now = p.clock.Now
	p.Store = open(p.t, p.path, o)
}

func (p *pacedStore) verify() {
	p.t.Helper()
	if problems, err := p.Verify(p.t.Context()); err != nil || len(problems) > 0 {
		p.t.Errorf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
	}
}

// changeBatch edits the record of the batch.
func (p *pacedStore) changeBatch(change func(*order.Batch)) {
	p.t.Helper()
	err := p.submitWithTimeout(p.t.Context(), func(t *tx) error {
		var b order.Batch
		err := json.Unmarshal(t.Get(kvstore.Batches, kvstore.SeqKey(1)), &b)
		change(&b)
		v, _ := json.Marshal(b)
		return errors.Join(err, t.Put(kvstore.Batches, kvstore.SeqKey(1), v))
	})
	if err != nil {
		p.t.Fatal(err)
	}
}

func TestRestartDoesNotResumePausedBatch(t *testing.T) {
	p := newPacedStore(t, wire.Pacing{Parallel: 3, MaxFailed: 1})
	later := storetest.Base.Add(2 * order.Lease)
	if p.gets(1, later) {
		t.Fatal("a silent machine does not pause the batch")
	}

	p.clock.Advance(2 * order.Lease)
	p.reopen(Options{})
	if p.gets(1, later) {
		t.Error("the batch goes on after a restart, although the machine has not reported")
	}

	if b, err := p.Batch(t.Context(), "dana", "up", storetest.Owner, later); err != nil || b.State != wire.BatchPaused || b.Counts.Silent != 1 {
		t.Errorf("Batch: got %+v, error %v; want State = wire.BatchPaused, Counts.Silent = 1 and no error", b, err)
	}
}

// The plane crashes after it has closed a batch, and before it has cancelled the waiting orders.
func TestOrdersOfClosedBatchEndAfterCrash(t *testing.T) {
	for name, finish := range map[string]func(*pacedStore){
		"claims":  func(p *pacedStore) { p.gets(1, storetest.Base); p.gets(2, storetest.Base) },
		"read":    func(p *pacedStore) { p.Batch(t.Context(), "dana", "up", storetest.Owner, storetest.Base) },
		"cleanup": func(p *pacedStore) { p.DeleteExpired(t.Context(), storetest.Base) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPacedStore(t, wire.Pacing{Parallel: 3})
			p.reopen(Options{Offline: true}) // without the cleanup that runs in the background
			p.changeBatch(func(b *order.Batch) { b.ClosedState = wire.BatchFailed })
			finish(p)
			if n := p.CountUnfinishedOrders(); n.Waiting != 0 || n.Claimed != 1 {
				t.Errorf("CountUnfinishedOrders: got %+v, want Waiting = 0 and Claimed = 1", n)
			}
			p.verify()
		})
	}
}

func TestEndedOrderOfPacedBatchLosesItsCiphertext(t *testing.T) { // R39
	p := newPacedStore(t, wire.Pacing{Canary: 1})
	if _, err := p.ApplyOrderReport(t.Context(), p.boxes[0].Request(), "up", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)}); err != nil {
		t.Fatal(err)
	}

	p.db.View(func(t *bbolt.Tx) error {
		if got := t.Bucket([]byte(kvstore.HiddenOrders)).Stats().KeyN; got != 2 {
			p.t.Errorf("got %d encrypted orders, want the two that are waiting", got)
		}
		return nil
	})
}

func TestOldBatchLeavesNoRecord(t *testing.T) {
	p := newPacedStore(t, wire.Pacing{Canary: 1})
	ctx, first := t.Context(), p.boxes[0]
	_, err := p.StopOrders(ctx, []wire.SealedStop{{MachineID: first.ID, OrderID: "up", Sealed: []byte("stop")}}, storetest.Owner, storetest.Base)

	_, notReported := p.ApplyOrderReport(ctx, first.Request(), "up", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	if err := errors.Join(err, notReported); err != nil {
		t.Fatal(err)
	}

	expired := storetest.Base.Add(48 * time.Hour)
	for _, at := range []time.Time{expired, storetest.Base.Add(order.Retention), expired.Add(order.Retention)} {
		if _, err := p.Batch(ctx, "dana", "up", storetest.Owner, at); err != nil {
			t.Fatalf("the batch is gone before %s: %v", at, err)
		}
		p.DeleteExpired(ctx, at)
		p.verify()
	}

	p.db.View(func(t *bbolt.Tx) error {
		for _, table := range batchTables {
			if n := t.Bucket([]byte(table)).Stats().KeyN; n > 0 {
				p.t.Errorf("the table %s has %d records", table, n)
			}
		}
		return nil
	})
}

func TestRestoredBackupEndsBatch(t *testing.T) { // R38
	p := newPacedStore(t, wire.Pacing{Parallel: 1})
	p.Close()
	if err := CompactAndMarkBackup(p.path, storetest.Base, store.RootCertInfo{}); err != nil {
		t.Fatal(err)
	}

	p.reopen(Options{Offline: true, AllowBackup: true})
	if v, err := p.ConvertToLive(t.Context(), "local:restore", storetest.Base); err != nil || v.Orders != 3 {
		t.Fatalf("ConvertToLive: got %+v, error %v; want Orders = 3 and no error", v, err)
	}

	if b, err := p.Batch(t.Context(), "dana", "up", storetest.Owner, storetest.Base); err != nil || b.EndedAt == nil || p.gets(1, storetest.Base) {
		t.Errorf("Batch: got %+v, error %v; want an ended batch that offers no more orders", b, err)
	}
	p.verify()
}

func TestRestoredBackupKnowsReleaseAndItsCancelledOrder(t *testing.T) { // R51
	p := newPacedStore(t, wire.Pacing{})
	ctx, mark := t.Context(), wire.ReleaseMark{Name: "till", Version: "v1", Number: 1}
	o := wire.OrderSubmission{MachineID: p.boxes[1].ID, ID: "till", SealedOrder: []byte("text"), ExpiresAt: wire.Time{Time: storetest.Base.Add(time.Hour)}}
	sub := &wire.BatchSubmission{BatchID: o.ID, About: &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark}, Orders: []wire.OrderSubmission{o}}
	_, err := p.SubmitBatch(ctx, sub, storetest.Owner, storetest.Base)
	if err := errors.Join(err, p.Close(), CompactAndMarkBackup(p.path, storetest.Base, store.RootCertInfo{})); err != nil {
		t.Fatal(err)
	}

	p.reopen(Options{Offline: true, AllowBackup: true})
	if _, err := p.ConvertToLive(ctx, "local:restore", storetest.Base); err != nil {
		t.Fatal(err)
	}

	found, err := p.Releases(ctx, storetest.Owner, storetest.Base)
	if err != nil || len(found.Releases) != 1 || len(found.LatestOrders) != 1 || found.LatestOrders[0].Code != wire.OrderPlaneRestored {
		t.Errorf("Releases: got found %+v, error %v; want one release with its order canceled by the restore", found, err)
	}
	p.verify()
}

func TestVerifyFindsAlteredBatch(t *testing.T) {
	p := newPacedStore(t, wire.Pacing{})
	p.changeBatch(func(b *order.Batch) { b.OpenOrders++ })
	if problems, err := p.Verify(t.Context()); err != nil || len(problems) != 1 {
		t.Errorf("Verify: got problems %v, error %v; want 1 entry in problems and no error", problems, err)
	}
}

// A planed without batches has fenced the file. That planed must still refuse it after this one has added its tables.
func TestAddingTablesKeepsFence(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plane.db")
	s := open(t, path, Options{Create: true, Offline: true})
	err := s.db.Update(func(t *bbolt.Tx) error { return t.DeleteBucket([]byte(kvstore.Batches)) })
	if err := errors.Join(err, s.SetFenceToken("token"), s.Close()); err != nil {
		t.Fatal(err)
	}
	open(t, path, Options{AllowFenced: true, Offline: true}).Close()
	if n := formatOf(t, path); n != formatFence+format {
		t.Errorf("the format is %d", n)
	}
}
