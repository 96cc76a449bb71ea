package server

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
)

func TestOnlyDeleteTokenFreesSlot(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 20)
	o, other := newObject(), newObject()
	must(t, f.put(reservation, o, "data"))
	must(t, f.put(reservation, other, "data"))
	deletion, _ := depot.DeleteTokenFor(reservation, o.Slot)
	otherDeletion, _ := depot.DeleteTokenFor(reservation, other.Slot)
	grant, err := reservation.Grant(o.Slot)
	must(t, err)
	wantStatus(t, f.DeleteSlot(t.Context(), depot.DeleteToken{Slot: deletion.Slot, Token: secret.FromString(grant.Token)}), http.StatusForbidden)
	wantStatus(t, f.DeleteSlot(t.Context(), depot.DeleteToken{Slot: deletion.Slot, Token: otherDeletion.Token}), http.StatusForbidden)
	for range 2 {
		must(t, f.DeleteSlot(t.Context(), deletion))
	}

	if _, err := f.Get(t.Context(), o); !errors.Is(err, depot.ErrObjectNotFound) {
		t.Errorf("want no object, got %v", err)
	}
	if u, err := f.Usage(t.Context(), ""); err != nil || u.UsedBytes != depot.QuotaCost(4) || u.LimitBytes != f.config.LimitBytes {
		t.Errorf("want the cost of one object, got %+v, %v", u, err)
	}
}

func TestFilesLeaveRoomForOutput(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 30)
	megabyte := strings.Repeat("x", 1<<20)
	for i := range 10 {
		must(t, f.put(reservation, depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamFiles, SequenceNumber: i}, megabyte))
	}
	for _, stream := range []string{depot.StreamFiles, depot.StreamFetched} {
		wantStatus(t, f.put(reservation, depot.Object{Slot: depot.RandomSlot(), Stream: stream}, megabyte), http.StatusInsufficientStorage)
	}
	must(t, f.put(f.reservation(1<<30), newObject(), megabyte))
}

func TestWholeOutputReplacesItsPartsOnce(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 20)
	first := newObject()
	second := depot.Object{Slot: first.Slot, Stream: depot.StreamOutput, SequenceNumber: 1}
	grant, err := reservation.Grant(first.Slot)
	must(t, err)
	writer := depot.NewSlotWriter(&grant, depot.Route{})
	defer writer.Close()
	want := func(o depot.Object, content string) {
		t.Helper()
		if got, err := f.Get(t.Context(), o); string(got) != content {
			t.Errorf("want %q, got %q, %v", content, got, err)
		}
	}
	must(t, f.put(reservation, first, "one"))
	must(t, f.put(reservation, second, "two"))
	wantStatus(t, writer.ReplaceOutput(t.Context(), depot.RandomSlot(), nil), http.StatusForbidden)
	wantStatus(t, writer.ReplaceOutput(t.Context(), first.Slot, make([]byte, 9<<10)), http.StatusConflict)

	must(t, writer.ReplaceOutput(t.Context(), first.Slot, []byte("one two")))
	want(first, "one two")
	want(second, "two")
	if used := f.server.slotStore.usedBytes.Load(); used != depot.QuotaCost(0) {
		t.Errorf("the output counts as %d bytes", used)
	}
	f.server.slotStore.replacedParts.sweep(time.Now().Add(2 * replacedPartRetention))
	want(second, "")

	must(t, f.put(reservation, second, "two"))
	wantStatus(t, writer.ReplaceOutput(t.Context(), first.Slot, []byte("other")), http.StatusConflict)
	f.stop()
	f.start()
	want(first, "one two")
}
