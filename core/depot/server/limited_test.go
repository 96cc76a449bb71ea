package server

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLimitedKeyFillsOnlyItsShare(t *testing.T) { // R52
	f := newFixture(t)
	job := newSigner(t)
	team := f.sendNewTeam(newSigner(t), job)
	jobReservation := func() depot.Reservation {
		reservation, err := f.Reserve(t.Context(), need(job, wire.NamespaceRoom, time.Hour, f.config.LimitBytes))
		must(t, err)
		return reservation
	}

	tenth := strings.Repeat("x", int(f.config.LimitBytes/10))
	must(t, f.put(jobReservation(), newObject(), tenth))
	must(t, f.Shelf(team).Put(t.Context(), jobReservation(), "batches/1", []byte(tenth), time.Time{}))
	f.stop()
	f.start()
	wantStatus(t, f.put(jobReservation(), newObject(), tenth), http.StatusInsufficientStorage)
	must(t, f.put(f.reservation(f.config.LimitBytes), newObject(), tenth))
	must(t, f.Shelf(team).Delete(t.Context(), jobReservation(), "batches/1"))
	must(t, f.put(jobReservation(), newObject(), tenth))
}

func TestLimitedKeyGetsNoRelay(t *testing.T) { // R50
	f := newFixture(t)
	job := newSigner(t)
	f.allow(job)
	earlier, err := f.ReserveRelays(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 0))
	must(t, err)
	f.allow(f.signer)
	f.sendNewTeam(newSigner(t), job)

	_, err = f.ReserveRelays(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 0))
	wantStatus(t, err, http.StatusForbidden)
	place, _ := earlier.NewPlace()
	_, err = f.arrive(place, depot.PartyPerson)
	wantStatus(t, err, http.StatusForbidden)
}

func TestLimitedKeyRemovesOnlyWhatItStored(t *testing.T) { // R39
	f := newFixture(t)
	member := newSigner(t)
	job := newSigner(t)
	f.sendNewTeam(member, job)

	removals := map[string]func(by ssh.Signer, slot depot.Slot) error{
		"delete the slot": func(by ssh.Signer, slot depot.Slot) error {
			deletion, _ := depot.DeleteTokenFor(f.reserveAs(by), slot)
			return f.DeleteSlot(t.Context(), deletion)
		},
		"free the fetched files": func(by ssh.Signer, slot depot.Slot) error {
			_, err := f.freeAs(by, slot)
			return err
		},
		"replace the output": func(by ssh.Signer, slot depot.Slot) error {
			grant, err := f.reserveAs(by).Grant(slot)
			if err != nil {
				return err
			}
			writer := depot.NewSlotWriter(&grant, depot.Route{})
			defer writer.Close()
			return writer.ReplaceOutput(t.Context(), slot, []byte("other"))
		},
	}

	for _, c := range []struct {
		name        string
		creator, by ssh.Signer
		want        bool
	}{
		{"a job, in its own slot", job, job, true},
		{"a member, in a job's slot", job, member, true},
		{"a job, in a member's slot", member, job, false},
	} {
		for name, remove := range removals {
			t.Run(c.name+"/"+name, func(t *testing.T) {
				output, fetched := f.putOrder(f.reserveAs(c.creator))
				reservation := f.reserveAs(c.creator)
				for number := range 3 { // the first exists already
					must(t, f.put(reservation, depot.Object{Slot: output.Slot, Stream: depot.StreamOutput, SequenceNumber: number}, "more"))
				}

				if err := remove(c.by, output.Slot); c.want {
					must(t, err)
				} else {
					wantStatus(t, err, http.StatusForbidden)
				}

				text, _ := f.Get(t.Context(), output)
				files, _ := f.Get(t.Context(), fetched)
				if got := string(text) != "output" || string(files) != "files"; got != c.want {
					t.Errorf("removed: got %v, want %v", got, c.want)
				}
			})
		}
	}

	t.Run("a job, in a member's upload", func(t *testing.T) {
		upload := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamFiles}
		must(t, f.put(f.reserveAs(member), upload, "files"))
		wantStatus(t, removals["delete the slot"](job, upload.Slot), http.StatusForbidden)
	})

	t.Run("a job that writes first", func(t *testing.T) {
		for _, content := range []string{"output", strings.Repeat("resumable", 200_000)} {
			output := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
			must(t, f.put(f.reserveAs(job), output, "forged"))
			must(t, f.put(f.reserveAs(member), output, content))

			next := output
			next.SequenceNumber++
			wantStatus(t, f.put(f.reserveAs(job), next, "forged"), http.StatusForbidden)
			for _, remove := range removals {
				wantStatus(t, remove(job, output.Slot), http.StatusForbidden)
			}
			if text, err := f.Get(t.Context(), output); string(text) != content {
				t.Errorf("got %.20q and %v, want the machine's output", text, err)
			}
		}
	})

	t.Run("a job, in a slot that is gone", func(t *testing.T) {
		must(t, removals["delete the slot"](job, depot.RandomSlot()))
	})
}

// Colleagues free an upload with the delete token of the key that made it.
func TestDeleteTokenStillWorksAfterKeyIsLimited(t *testing.T) {
	f := newFixture(t)
	key := newSigner(t)
	f.allow(key)
	reservation := f.reserveAs(key)
	upload := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamFiles}
	must(t, f.put(reservation, upload, "files"))
	deletion, _ := depot.DeleteTokenFor(reservation, upload.Slot)

	f.allow(f.signer)
	f.sendNewTeam(newSigner(t), key)
	must(t, f.DeleteSlot(t.Context(), deletion))

	if used := f.server.slotStore.usedBytes.Load(); used != 0 {
		t.Errorf("the depot uses %d bytes, want 0", used)
	}
}
