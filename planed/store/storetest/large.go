package storetest

import (
	"context"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// Importer is a store that can add many machines at once.
type Importer interface {
	store.Store
	Import(ctx context.Context, rows []*machine.Row, events []audit.Event) error
}

// ManyBoxes creates the person of Owner, and n machines for this person.
func ManyBoxes(t testing.TB, s Importer, n int) (boxes []*Box) {
	t.Helper()
	invitation := secret.New("fi_").Digest()
	until := Base.Add(time.Hour)
	err := s.Invite(t.Context(), store.Invitation{
		InvitedBy:     "local:test",
		Digest:        invitation,
		InvitedPerson: Owner.Person,
		Role:          wire.RoleOwner,
		At:            Base,
		ExpiresAt:     until,
	})
	if err == nil {
		_, err = s.Login(t.Context(), store.Login{
			Fingerprint:      "SHA256:d",
			Key:              "k",
			Invitation:       invitation,
			NewSessionDigest: secret.New("fs_").Digest(),
			At:               Base,
			ExpiresAt:        until,
		})
	}

	var rows []*machine.Row
	for range n {
		b := &Box{ID: wire.NewMachineID(), Secret: secret.New("fm_")}
		r, _ := machine.New(b.ID, machine.Admission{By: Owner, Installation: secret.New("").Digest(), CredentialDigest: b.Secret.Digest()}, Base)
		r.Credential.EverAccepted = true
		boxes, rows = append(boxes, b), append(rows, r)
	}
	if err == nil {
		err = s.Import(t.Context(), rows, nil)
	}
	if err != nil {
		t.Fatal(err)
	}

	return boxes
}

// SubmitTo submits a batch of Owner in parts, as fleet does. The orders have the ID of the batch and take 1 KiB.
func SubmitTo(t testing.TB, s store.Store, id string, pacing wire.Pacing, boxes []*Box) {
	t.Helper()
	for part := range slices.Chunk(boxes, wire.MaxOrdersPerRequest) {
		sub := &wire.BatchSubmission{BatchID: id, Pacing: pacing, Size: len(boxes)}
		for _, b := range part {
			o := orderFor(b, id)
			o.SealedOrder = make([]byte, 1<<10)
			sub.Orders = append(sub.Orders, o)
		}
		results, err := s.SubmitBatch(t.Context(), sub, Owner, Base)
		if err != nil || results[0].Err != nil {
			t.Fatal(results, err)
		}
	}
}

// Request returns the identity with which the machine claims and reports orders at the time Base.
func (b *Box) Request() store.MachineRequest { return b.request(Base) }

// BenchmarkBatch measures a batch for 5,000 machines.
func BenchmarkBatch(b *testing.B, s Importer) {
	ctx, boxes := b.Context(), ManyBoxes(b, s, 5000)
	submit := func(b *testing.B, pacing wire.Pacing) string {
		id := wire.NewOrderID()
		SubmitTo(b, s, id, pacing, boxes)
		return id
	}

	check := func(b *testing.B, err error) {
		if err != nil {
			b.Fatal(err)
		}
	}

	cancel := func(b *testing.B, id string) { check(b, errorOf(s.CancelBatch(ctx, Owner.Person, id, Owner, Base))) }
	b.Run("Submit", func(b *testing.B) {
		for b.Loop() {
			id := submit(b, wire.Pacing{Canary: 1})
			b.StopTimer()
			cancel(b, id)
			b.StartTimer()
		}
	})

	b.Run("Cancel", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			id := submit(b, wire.Pacing{})
			b.StartTimer()
			cancel(b, id)
		}
	})

	const slots = 100
	id := submit(b, wire.Pacing{Parallel: slots})
	for _, box := range boxes[:slots] {
		check(b, errorOf(s.ClaimOrder(ctx, box.Request(), order.Claim{})))
	}
	repeat := func(name string, f func() error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				check(b, f())
			}
		})
	}
	repeat("EmptyClaim", func() error { return errorOf(s.ClaimOrder(ctx, boxes[slots].Request(), order.Claim{})) })
	repeat("Read", func() error { return errorOf(s.Batch(ctx, Owner.Person, id, Owner, Base)) })
	repeat("ListPage", func() error {
		_, _, err := s.Orders(ctx, store.OrderFilter{Batch: id, Limit: 500, Now: Base}, Owner)
		return err
	})
	later := store.Selection{Now: Base.Add(time.Hour)}
	repeat("Overdue", func() error { return s.EachOverdueOrder(ctx, later, Owner, func(*order.Order, *machine.Row) {}) })
}
