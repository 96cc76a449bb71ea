package order

import (
	"bytes"
	"encoding/json"
	"errors"
	"path/filepath"
	"reflect"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func alwaysUseSlots(t *testing.T) {
	was := minBaseForSlots
	minBaseForSlots = 0
	t.Cleanup(func() { minBaseForSlots = was })
}

func TestSlotsSurviveEverySchedule(t *testing.T) { // R38
	tier.Slow(t)
	alwaysUseSlots(t)
	TestEveryOrderEndsInOneState(t)
	TestHostilePlaneCannotRepeatOrForge(t)
}

// countingFile counts the bytes that the journal writes.
type countingFile struct {
	*world
	bytes int
}

func (c *countingFile) Replace(b []byte) error { c.bytes += len(b); return c.world.Replace(b) }
func (c *countingFile) FillBlock(offset int, _, block []byte) error {
	c.bytes += copy(c.journal[offset:], block)
	return nil
}

func runOrder(t *testing.T, w *world, j *Journal, id string) {
	n := JournalKey{thisMachine, id}
	_, err := j.RecordStart(w.newOrder(id, 7*24*time.Hour), Provenance{}, "", "s", at(w.now))
	if err := errors.Join(err, j.RecordEnd(n, Result{State: wire.OrderDone, Exit: new(int)}), j.SetResultConfirmed(n, true), j.SaveIfChanged()); err != nil {
		t.Fatal(err)
	}
}

// This also covers the time after the journal has begun to forget one order for each new one.
func TestOrderCostsTheSameInLargeJournal(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 0)
	j := openJournal(t, w)
	file := &countingFile{world: w}
	j.file = file
	for round := range 6 {
		file.bytes = 0
		for i := range 1000 {
			w.now = w.now.Add(5 * time.Minute)
			j.Prune(w.now)
			runOrder(t, w, j, "o"+strconv.Itoa(round*1000+i))
		}
		if each := file.bytes / 1000; each > 64<<10 {
			t.Errorf("with %d remembered orders, a new one writes %d bytes, want at most 64 KiB", len(j.orders), each)
		}
	}
}

// Released agents decode the file with package json, and check it only if it has "sum".
func TestReleasedAgentSeesEverySlot(t *testing.T) { // R38
	alwaysUseSlots(t)
	w := newWorld(t, 0)
	j := openJournal(t, w)
	for i := range 30 {
		runOrder(t, w, j, "o"+strconv.Itoa(i))
		var released journalDocument
		if err := json.Unmarshal(w.journal, &released); err != nil || bytes.Contains(w.journal, []byte(checksumPrefix)) {
			t.Fatal(err)
		}
		if again := openJournal(t, w); !reflect.DeepEqual(released.Orders, again.orders) || len(released.Orders) != i+1 || !j.FileMatchesLastWrite() {
			t.Fatalf("after %d orders: %v", i+1, released.Orders)
		}
	}
}

func TestFlippedBitLosesNoSlot(t *testing.T) { // R38
	tier.Slow(t)
	alwaysUseSlots(t)
	w := newWorld(t, 0)
	j := openJournal(t, w)
	j.RecordStart(w.newOrder("a", time.Hour), Provenance{}, "", "s", at(w.now))
	j.RecordStart(w.newOrder("b", time.Hour), Provenance{}, "", "s", at(w.now))
	for i := range w.journal {
		flipped := bytes.Clone(w.journal)
		flipped[i] ^= 1 << (i % 8)
		var again Journal
		if err := again.decode(flipped); !errors.Is(err, errDamaged) && !bytes.Equal(again.encode(), j.encode()) {
			t.Fatalf("byte %d: %v", i, err)
		}
	}
}

func TestCutOffSlotKeepsKeyAndEarlierOrders(t *testing.T) { // R38
	alwaysUseSlots(t)
	w := newWorld(t, 0)
	j := openJournal(t, w)
	j.RecordStart(w.newOrder("a", time.Hour), Provenance{}, "", "s", at(w.now))
	copy(w.journal[j.slots.offset:], make([]byte, slotBytes))
	again := openJournal(t, w)
	if _, known := again.Lookup(JournalKey{thisMachine, "a"}); !known || again.EncryptionKey() != j.EncryptionKey() {
		t.Fatal("the journal is lost")
	}
	if again.SaveIfChanged(); !json.Valid(w.journal) {
		t.Error("a released agent cannot read the file")
	}
}

func TestSlotIsNotWrittenIntoEarlierFile(t *testing.T) { // R38
	alwaysUseSlots(t)
	w, file := newWorld(t, 0), DiskFile(filepath.Join(t.TempDir(), "orders"))
	j := openJournal(t, w)
	earlier := bytes.Clone(w.journal)
	j.RecordStart(w.newOrder("a", time.Hour), Provenance{}, "", "s", at(w.now))
	j.file = file
	file.Replace(earlier)
	j.RecordStart(w.newOrder("b", time.Hour), Provenance{}, "", "s", at(w.now))
	if again, _, err := Open(file); err != nil || len(again.orders) != 2 {
		t.Errorf("got the orders %v and error %v, want both orders", again.orders, err)
	}
}

func TestSlotIsFlushed(t *testing.T) { // R38
	flushtest.Run(t, func(disk *flushtest.Disk) {
		path := filepath.Join(disk.Watch(t.TempDir()), "journal")
		if err := errors.Join(DiskFile(path).Create([]byte("first     ")), DiskFile(path).FillBlock(5, []byte("first"), []byte("more"))); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)
	})
}

func FuzzReadSlots(f *testing.F) {
	file := withSlots([]byte(`{"orders":{}`))
	for _, size := range []int{0, slotBytes + len(headerPrefix), 2 * slotBytes, len(file) - slotBytes, len(file) - 1, len(file)} {
		f.Add(file[:size])
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if _, s, err := readSlots(file); err == nil && s != nil && s.offset+s.blank*slotBytes > len(file) {
			t.Errorf("got %d slots from offset %d, in a file of %d bytes", s.blank, s.offset, len(file))
		}
	})
}
