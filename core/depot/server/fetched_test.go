package server

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// putOrder stores one object of output and one of fetched files.
func (f *fixture) putOrder(reservation depot.Reservation) (output, fetched depot.Object) {
	output = newObject()
	fetched = depot.Object{Slot: output.Slot, Stream: depot.StreamFetched}
	must(f.t, f.put(reservation, output, "output"))
	must(f.t, f.put(reservation, fetched, "files"))
	return output, fetched
}

func (f *fixture) freeAs(by ssh.Signer, slot depot.Slot) (int64, error) {
	remover, err := f.NewFetchedFilesRemover(f.t.Context(), need(by, wire.NamespaceRoom, time.Hour, 0))
	if err != nil {
		return 0, err
	}
	return remover.Remove(f.t.Context(), slot)
}

func TestFreeingFetchedFilesKeepsOutput(t *testing.T) { // R39
	for _, c := range []struct {
		name   string
		before func(f *fixture, fetched depot.Object)
	}{
		{"usually", func(*fixture, depot.Object) {}},
		{"on a full depot", func(f *fixture, _ depot.Object) { f.server.slotStore.usedBytes.Add(f.config.LimitBytes) }},
		{"after a crash before the record", func(f *fixture, fetched depot.Object) {
			must(f.t, os.Remove(filepath.Join(f.server.slotStore.slotsDir, fetched.Name())))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			output, fetched := f.putOrder(f.reservation(1 << 20))
			c.before(f, fetched)

			for _, want := range []int64{depot.QuotaCost(0), 0} {
				if got, err := f.freeAs(f.signer, output.Slot); got != want || err != nil {
					t.Errorf("freed %d bytes (%v), want %d", got, err, want)
				}
			}

			f.stop()
			f.start()
			if got, want := f.server.slotStore.usedBytes.Load(), depot.QuotaCost(0); got != want {
				t.Errorf("the depot uses %d bytes, want %d", got, want)
			}
			if got, err := f.Get(t.Context(), output); string(got) != "output" {
				t.Errorf("got %q (%v), want the output", got, err)
			}
			_, err := f.Get(t.Context(), fetched)
			wantStatus(t, err, depot.StatusFreed)

			fetched.SequenceNumber++
			wantStatus(t, f.put(f.reservation(1<<20), fetched, "a late piece"), depot.StatusFreed)
		})
	}
}

func TestWhoMayFreeFetchedFiles(t *testing.T) { // R52
	f := newFixture(t)
	member := newSigner(t)
	job := newSigner(t)
	f.sendNewTeam(member, job)

	for _, c := range []struct {
		name          string
		submitter, by ssh.Signer
		want          bool
	}{
		{"a job frees its own", job, job, true},
		{"a member frees a job's", job, member, true},
		{"a job frees a member's", member, job, false},
		{"an unknown key", member, newSigner(t), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, fetched := f.putOrder(f.reserveAs(c.submitter))
			if _, err := f.freeAs(c.by, fetched.Slot); !c.want {
				wantStatus(t, err, http.StatusForbidden)
			}

			_, err := f.Get(t.Context(), fetched)
			if got := err != nil; got != c.want {
				t.Errorf("freed: got %v, want %v", got, c.want)
			}
		})
	}
}

func TestFreeingOutputEmptiesSlot(t *testing.T) { // R39, R52
	f := newFixture(t)
	member := newSigner(t)
	job := newSigner(t)
	f.sendNewTeam(member, job)
	output, fetched := f.putOrder(f.reserveAs(member))
	other, _ := f.putOrder(f.reserveAs(member))
	usedBefore := f.server.slotStore.usedBytes.Load()
	free := func(by ssh.Signer) (int64, error) {
		remover, err := f.NewFetchedFilesRemover(t.Context(), need(by, wire.NamespaceRoom, time.Hour, 0))
		must(t, err)
		return remover.RemoveWithOutput(t.Context(), output.Slot)
	}

	_, err := free(job)
	wantStatus(t, err, http.StatusForbidden)

	f.server.slotStore.usedBytes.Add(f.config.LimitBytes) // the depot is full
	cost := 2 * depot.QuotaCost(0)
	for _, want := range []int64{cost, 0} {
		if got, err := free(member); got != want || err != nil {
			t.Errorf("freed %d bytes (%v), want %d", got, err, want)
		}
	}

	f.stop()
	f.start()
	if got, want := f.server.slotStore.usedBytes.Load(), usedBefore-cost; got != want {
		t.Errorf("the depot uses %d bytes, want %d", got, want)
	}
	for _, object := range []depot.Object{output, fetched} {
		_, err := f.Get(t.Context(), object)
		wantStatus(t, err, depot.StatusFreed)

		object.SequenceNumber++
		wantStatus(t, f.put(f.reserveAs(member), object, "a late piece"), depot.StatusFreed)
	}
	if got, err := f.Get(t.Context(), other); string(got) != "output" {
		t.Errorf("got %q (%v), want the other order's output", got, err)
	}
}
