package order

import (
	"bytes"
	"errors"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

func openJournal(t testing.TB, w *world) *Journal {
	t.Helper()
	j, _, err := Open(w)
	if err != nil {
		t.Fatal(err)
	}
	w.r = &Runner{Journal: j, Gate: &Gate{AudienceKey: orderformat.AudienceKey{EncryptionKey: j.EncryptionKey()}}}
	return j
}

// code returns the code of a NotStartedError, the text of any other error, or "" for nil.
func code(err error) string {
	if why, ok := errors.AsType[*NotStartedError](err); ok {
		return why.Code
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

func TestJournalRemembersOrderUntilItCannotRun(t *testing.T) { // R38
	w := newWorld(t, 0)
	j := openJournal(t, w)
	first, second := w.newOrder("a", time.Hour), w.newOrder("b", time.Hour)
	again := *first // the same order, signed a second time with a later expiry
	again.SignedAt.Time, again.ExpiresAt.Time = w.now.Add(time.Hour), w.now.Add(20*24*time.Hour)
	if _, err := j.RecordStart(first, Provenance{}, "", "s", at(w.now)); err != nil {
		t.Fatal(err)
	}

	j.RecordEnd(JournalKey{thisMachine, "a"}, Result{State: wire.OrderDone, Exit: new(int)})
	day := 24 * time.Hour
	for _, after := range []time.Duration{2 * day, 19 * day, 30*day + time.Hour} {
		j.Prune(w.now.Add(after))
		if err := j.CheckCanStart(&again, at(w.now)); !errors.Is(err, errAlreadyJournaled) {
			t.Errorf("after %v: %v", after, err)
		}
	}

	// Simulate a clock that is two years ahead during Prune and correct afterwards. The journal then forgets orders
	// that have not expired, and must still refuse to start them.
	j.Prune(w.now.Add(2 * 365 * day))
	if got := code(j.CheckCanStart(&again, at(w.now))); got != wire.OrderJournalLost {
		t.Errorf("a forgotten order can start: %q", got)
	}

	if got := code(j.CheckCanStart(second, at(w.now))); got != wire.OrderJournalLost {
		t.Errorf("an order that is possibly forgotten can start: %q", got)
	}

	later := w.newOrder("c", time.Hour)
	later.SignedAt.Time, later.ExpiresAt.Time = w.now.Add(30*day), w.now.Add(31*day)
	if err := j.CheckCanStart(later, at(w.now.Add(30*day))); err != nil {
		t.Errorf("after a wrong clock, later orders are refused: %v", err)
	}
}

func TestOnlyNewestOrderWithKeyStarts(t *testing.T) { // R38
	w := newWorld(t, 0)
	j := openJournal(t, w)
	monday, tuesday, wednesday := w.newOrder("mon", 25*24*time.Hour), w.newOrder("tue", time.Hour), w.newOrder("wed", time.Hour)
	for i, o := range []*wire.Order{monday, tuesday, wednesday} {
		o.Replaces = "nightly"
		o.SignedAt.Time = w.now.Add(time.Duration(i) * time.Minute)
	}

	if _, err := j.RecordStart(tuesday, Provenance{}, "", "s", at(w.now)); err != nil {
		t.Fatal(err)
	}

	j.RecordEnd(JournalKey{thisMachine, "tue"}, Result{State: wire.OrderDone, Exit: new(int)})
	j.Prune(w.now.Add(20 * 24 * time.Hour)) // the newer order has expired, the older one has not
	if got := code(j.CheckCanStart(monday, at(w.now.Add(20*24*time.Hour)))); got != wire.OrderReplaced {
		t.Errorf("a replaced order can start: %q", got)
	}

	if err := j.CheckCanStart(wednesday, at(w.now)); err != nil {
		t.Error(err)
	}
}

func TestFullJournalForgetsExpiredOrdersOnly(t *testing.T) {
	w := newWorld(t, 0)
	j := openJournal(t, w)
	for i := range maxOrders {
		lifetime := time.Hour
		if i%2 == 0 {
			lifetime = 10 * 24 * time.Hour
		}
		o := w.newOrder("o"+strconv.Itoa(i), lifetime)
		j.orders[JournalKey{thisMachine, o.ID}] = JournalEntry{State: wire.OrderDone, SignedAt: wire.Time(o.SignedAt), ExpiresAt: wire.Time(o.ExpiresAt)}
	}

	o := w.newOrder("new", 3*24*time.Hour)
	if got := code(j.CheckCanStart(o, at(w.now))); got != wire.OrderJournalFull {
		t.Errorf("CheckCanStart: got %q, want wire.OrderJournalFull", got)
	}

	now := w.now.Add(2 * 24 * time.Hour)
	j.Prune(now)
	if len(j.orders) != maxOrders/2 {
		t.Errorf("%d orders are remembered", len(j.orders))
	}

	if err := j.CheckCanStart(o, at(now)); err != nil {
		t.Error(err)
	}
	if b := j.encode(); len(b) > maxFile/2 {
		t.Errorf("the file has %d bytes", len(b))
	}
}

// unreadable is a journal file that cannot be read.
type unreadable struct{ *world }

var errRead = errors.New("too many open files")

func (unreadable) Read() ([]byte, error) { return nil, errRead }

func TestOnlyLostJournalIsReplaced(t *testing.T) { // R38
	w := newWorld(t, 0)
	key := openJournal(t, w).EncryptionKey()
	was := string(w.journal)
	if _, _, err := Open(unreadable{w}); !errors.Is(err, errRead) || string(w.journal) != was {
		t.Errorf("%v; the journal has changed: %t", err, string(w.journal) != was)
	}

	w.journal = []byte(`{"schema":"fleet.order-journal/v2"}`)
	if _, _, err := Open(w); err == nil {
		t.Error("a journal of a newer agentd was accepted")
	}

	w.journal = []byte(was)
	if j, created, err := Open(w); err != nil || created || j.EncryptionKey() != key {
		t.Errorf("created %t, %v", created, err)
	}

	w.journal = []byte(was[:len(was)/2])
	if j, created, err := Open(w); err != nil || !created || j.EncryptionKey() == key {
		t.Errorf("a damaged journal keeps its key: created %t, %v", created, err)
	}
}

func FuzzOpen(f *testing.F) {
	w := newWorld(f, 0)
	j := openJournal(f, w)
	if _, err := j.RecordStart(w.newOrder("a", time.Hour), Provenance{}, "", "s", at(w.now)); err != nil {
		f.Fatal(err)
	}

	f.Add(w.journal)
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		w := newWorld(t, 0)
		w.journal = b
		j, _, err := Open(w)
		if err != nil {
			return
		}
		w.journal = j.encode()
		if _, created, err := Open(w); created || err != nil {
			t.Errorf("the journal cannot be read back: %t, %v", created, err)
		}
	})
}

func TestJournalWithAFlippedBitIsNeverMisread(t *testing.T) { // R38
	w := newWorld(t, 0)
	j := openJournal(t, w)
	o := w.newOrder("a", time.Hour)
	if _, err := j.RecordStart(o, Provenance{}, "", "s", at(w.now)); err != nil {
		t.Fatal(err)
	}

	good := j.encode()
	for bit := range 8 * len(good) {
		flipped := bytes.Clone(good)
		flipped[bit/8] ^= 1 << (bit % 8)
		var again Journal
		if err := again.decode(flipped); !errors.Is(err, errDamaged) && !bytes.Equal(again.encode(), good) {
			t.Fatalf("bit %d: %v", bit, err)
		}
	}
}

func TestRewrittenJournalStillKnowsItsOrders(t *testing.T) { // R38
	w := newWorld(t, 0)
	j := openJournal(t, w)
	before := bytes.Clone(w.journal)

	o := w.newOrder("a", time.Hour)
	if _, err := j.RecordStart(o, Provenance{}, "", "s", at(w.now)); err != nil || !j.FileMatchesLastWrite() {
		t.Fatalf("%v; intact: %t", err, j.FileMatchesLastWrite())
	}

	w.journal = before
	if j.FileMatchesLastWrite() {
		t.Error("an earlier state of the file counts as intact")
	}

	if err := j.Rewrite(); err != nil {
		t.Fatal(err)
	}
	if err := openJournal(t, w).CheckCanStart(o, at(w.now)); !errors.Is(err, errAlreadyJournaled) {
		t.Errorf("the order can start again: %v", err)
	}
}
