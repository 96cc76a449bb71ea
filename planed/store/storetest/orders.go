package storetest

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// submit submits an order that expires after an hour.
func submit(t *testing.T, s store.Store, b *Box, id string, by machine.Requester, change func(*wire.OrderSubmission)) *order.Order {
	t.Helper()
	sub := &wire.OrderSubmission{
		MachineID:     b.ID,
		ID:            id,
		ContentDigest: secret.FromString(id).Digest().Hex(),
		ExpiresAt:     wire.Time{Time: Base.Add(time.Hour)},
		SealedOrder:   []byte("sealed " + id),
	}

	if change != nil {
		change(sub)
	}

	o, created, err := s.SubmitOrder(t.Context(), sub, by, Base)
	if err != nil || !created {
		t.Fatal(o, created, err)
	}

	return o
}

func (b *Box) request(at time.Time) store.MachineRequest {
	return store.MachineRequest{Machine: b.ID, Presented: machine.Bearer(b.Secret.Digest()), At: at}
}

// claim asks for an order as the machine does. It returns the ID of the order, or "" if there is
// none.
func (b *Box) claim(t *testing.T, s store.Store, at time.Time, have ...string) string {
	t.Helper()
	did, err := s.ClaimOrder(t.Context(), b.request(at), order.Claim{HeldOrderIDs: have, MachineIdle: len(have) == 0})
	if err != nil || did.CredentialValidity != machinecred.Current {
		t.Fatal(did.CredentialValidity, err)
	}
	if did.Order == nil {
		return ""
	}

	if want := "sealed " + did.Order.ID; string(did.SealedOrder) != want {
		t.Errorf("the encrypted text is %q, want %q", did.SealedOrder, want)
	}

	return did.Order.ID
}

func (b *Box) report(t *testing.T, s store.Store, id string, r wire.OrderReport) {
	t.Helper()
	if did, err := s.ApplyOrderReport(t.Context(), b.request(Base), id, &r); err != nil || did.CredentialValidity != machinecred.Current || did.Order == nil {
		t.Fatal(did, err)
	}
}

// states returns the ID, state and code of every order for a machine, newest first.
func states(t *testing.T, s store.Store, b *Box, at time.Time) (all []string) {
	t.Helper()
	orders, _, err := s.Orders(t.Context(), store.OrderFilter{Machine: b.ID, Limit: 100, Now: at}, Owner)
	if err != nil {
		t.Fatal(err)
	}

	for _, o := range orders {
		word := o.ID + " " + o.StateAt(at)
		if o.Code != "" {
			word += " " + o.Code
		}
		all = append(all, word)
	}

	return all
}

func wantStates(t *testing.T, s store.Store, b *Box, at time.Time, want ...string) {
	t.Helper()
	if got := states(t, s, b, at); !slices.Equal(got, want) {
		t.Errorf("the orders are %q, want %q", got, want)
	}
}

func ordersSurviveCrash(t *testing.T, f Fixture) { // R36, R38, R39
	s := f.Open(t)
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	b, other := newBox(t, s, Owner), newBox(t, s, Owner)
	for _, id := range []string{"a", "b", "c"} {
		submit(t, s, b, id, Owner, nil)
	}

	if id := other.claim(t, s, Base); id != "" {
		t.Errorf("the wrong machine received order %s", id)
	}
	if id := b.claim(t, s, Base); id != "a" {
		t.Errorf("the first claim returned the wrong order %q", id)
	}

	exit := 0
	b.report(t, s, "a", wire.OrderReport{State: wire.OrderDone, ExitCode: &exit})
	if id := b.claim(t, s, Base); id != "b" {
		t.Errorf("the next claim returned the wrong order %q", id)
	}

	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()

	if n := s.CountUnfinishedOrders(); n.Waiting != 1 || n.Claimed != 1 || n.UnfinishedBytes != int64(len("sealed b")+len("sealed c")) {
		t.Errorf("%+v", n)
	}
	if r := row(t, s, b.ID); r.WaitingOrders != 1 || r.ClaimedOrders != 1 {
		t.Errorf("unexpected order counts: %d waiting, %d claimed", r.WaitingOrders, r.ClaimedOrders)
	}
	if out := b.send(t, s, b.Secret, Base); !out.HasOrders {
		t.Error("a check does not announce the order")
	}

	if id := b.claim(t, s, Base); id != "b" {
		t.Errorf("a retried claim returned order %q, want the same order as before", id)
	}
	if id := b.claim(t, s, Base, "b"); id != "c" {
		t.Errorf("the last claim returned the wrong order %q", id)
	}

	wantStates(t, s, b, Base, "c claimed", "b claimed", "a done")
	clean(t, s)
}

func ordersNeedCredential(t *testing.T, f Fixture) { // R13, R20
	s := f.Open(t)
	defer s.Close()

	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	b := newBox(t, s, Owner)
	submit(t, s, b, "a", Owner, nil)
	unauthenticated := *b
	unauthenticated.Secret = secret.New("fm_")
	if did, err := s.ClaimOrder(t.Context(), unauthenticated.request(Base), order.Claim{MachineIdle: true}); err != nil ||
		did.CredentialValidity != machinecred.Unknown || did.Order != nil {
		t.Error(did, err)
	}

	if did, err := s.ApplyOrderReport(t.Context(), unauthenticated.request(Base), "a", &wire.OrderReport{State: wire.OrderInterrupted}); err != nil ||
		did.CredentialValidity != machinecred.Unknown || did.Order != nil {
		t.Error(did, err)
	}

	other := newBox(t, s, Owner)
	if did, err := s.ApplyOrderReport(t.Context(), other.request(Base), "a", &wire.OrderReport{State: wire.OrderInterrupted}); err != nil || did.Order != nil {
		t.Errorf("a report from the wrong machine was not ignored: %v, %v", did.Order, err)
	}

	// Claiming an order with the next secret promotes that secret, just as a check-in does.
	next := secret.New("fm_")
	if _, err := s.StageRotation(t.Context(), store.CredentialRotation{
		Machine:         b.ID,
		Presented:       machine.Bearer(b.Secret.Digest()),
		NewGeneration:   2,
		NewSecretDigest: next.Digest(),
		At:              Base,
	}); err != nil {
		t.Fatal(err)
	}

	b.Secret = next
	if did, err := s.ClaimOrder(t.Context(), b.request(Base), order.Claim{MachineIdle: true}); err != nil ||
		did.CredentialValidity != machinecred.Next || did.Order == nil {
		t.Error(did, err)
	}

	if r := row(t, s, b.ID); r.Credential.Generation != 2 {
		t.Error(r.Credential.Generation)
	}
}

func sameOrderIsSubmittedOnce(t *testing.T, f Fixture) { // R38
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	first := submit(t, s, b, "a", Member, nil)
	sub := &wire.OrderSubmission{MachineID: b.ID, ID: "a", ContentDigest: first.ContentDigest,
		ExpiresAt: wire.Time{Time: Base.Add(2 * time.Hour)}, SealedOrder: []byte("later")}
	o, created, err := s.SubmitOrder(t.Context(), sub, Member, Base.Add(time.Minute))
	if err != nil || created || o.SeqNumber != first.SeqNumber || !o.ExpiresAt.Equal(first.ExpiresAt) {
		t.Error(o, created, err)
	}

	if _, _, err := s.SubmitOrder(t.Context(), sub, Other, Base); !errors.Is(err, order.ErrIDTaken) {
		t.Errorf("unexpected result when another person submits the same order: %v", err)
	}

	sub.ContentDigest = secret.FromString("other").Digest().Hex()
	if _, _, err := s.SubmitOrder(t.Context(), sub, Member, Base); !errors.Is(err, order.ErrIDTaken) {
		t.Error(err)
	}

	sub.MachineID = newBox(t, s, Owner).ID
	if _, created, err := s.SubmitOrder(t.Context(), sub, Member, Base); err != nil || !created {
		t.Errorf("reusing an order ID for another machine failed: %v", err)
	}

	sub.MachineID = wire.NewMachineID()
	if _, _, err := s.SubmitOrder(t.Context(), sub, Member, Base); !errors.Is(err, store.ErrNotFound) {
		t.Error(err)
	}
}

func laterOrderReplacesEarlierOnes(t *testing.T, f Fixture) { // R38
	s := f.Open(t)
	defer s.Close()

	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	b := newBox(t, s, Owner)
	nightly := func(sub *wire.OrderSubmission) { sub.ReplacesDigest = secret.FromString("nightly").Digest().Hex() }
	for i := range 3 {
		submit(t, s, b, fmt.Sprint("night-", i), Owner, nightly)
	}

	submit(t, s, b, "other", Owner, nil)
	wantStates(t, s, b, Base, "other waiting", "night-2 waiting", "night-1 cancelled replaced", "night-0 cancelled replaced")
	if id := b.claim(t, s, Base); id != "night-2" {
		t.Error(id)
	}
	clean(t, s)
}

// ordersEndWithRights tests that a waiting order is cancelled when its submitter is locked, when its machine is
// deleted, or when the machine is transferred without KeepOrdersOnTransfer.
func ordersEndWithRights(t *testing.T, f Fixture) { // R8, R36
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	for _, p := range []string{"dana", "mo", "ola"} {
		role := wire.RoleMember
		if p == "dana" {
			role = wire.RoleOwner
		}
		join(t, s, p, role, "SHA256:"+p)
	}

	boxes := map[string]*Box{}
	for _, name := range []string{"locked", "moved", "kept", "deleted"} {
		b := newBox(t, s, Member)
		boxes[name] = b
		submit(t, s, b, "has", Other, nil)
		if id := b.claim(t, s, Base); id != "has" {
			t.Fatal(id)
		}
		submit(t, s, b, "waits", Other, nil)
	}

	to := "dana"
	edit := func(name string, ch store.MachineChange) {
		t.Helper()
		ch.By, ch.At = Owner, Base
		if _, err := s.EditMachine(ctx, boxes[name].ID, ch); err != nil {
			t.Fatal(err)
		}
	}

	edit("moved", store.MachineChange{TransferTo: &to})
	edit("kept", store.MachineChange{TransferTo: &to, KeepOrdersOnTransfer: true})
	edit("deleted", store.MachineChange{Delete: true})
	wantStates(t, s, boxes["moved"], Base, "waits cancelled owner_changed", "has claimed")
	wantStates(t, s, boxes["kept"], Base, "waits waiting", "has claimed")
	wantStates(t, s, boxes["deleted"], Base, "waits cancelled machine_deleted", "has interrupted machine_deleted")
	if id := boxes["kept"].claim(t, s, Base, "has"); id != "waits" {
		t.Errorf("after a transfer that keeps the orders, the machine gets %q", id)
	}

	did, err := s.ChangePerson(ctx, change(store.PersonChange{Lock: true}, "ola"))
	if err != nil || did.CancelledOrders != 1 || !slices.Equal(did.DistrustedKeys, []string{"SHA256:ola"}) {
		t.Errorf("%+v, %v", did, err)
	}

	wantStates(t, s, boxes["locked"], Base, "waits cancelled person_locked", "has claimed")
	// Simulate a lost reply: the plane has delivered the order named "has", but the machine's claim does not
	// list it. The plane must not deliver it again, because the submitter is locked.
	if id := boxes["locked"].claim(t, s, Base); id != "" {
		t.Errorf("the machine received order %s although its submitter is locked", id)
	}

	wantStates(t, s, boxes["locked"], Base, "waits cancelled person_locked", "has cancelled person_locked")
	clean(t, s)
}

// newPersonGetsNoOrders tests that a new person does not inherit the orders of a removed person with the same
// name.
func newPersonGetsNoOrders(t *testing.T, f Fixture) { // R8
	s := f.Open(t)
	defer s.Close()

	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	join(t, s, "ola", wire.RoleMember, "SHA256:o")
	b := newBox(t, s, Owner)
	submit(t, s, b, "a", Other, nil)
	if did, err := s.ChangePerson(t.Context(), change(store.PersonChange{Remove: true}, "ola")); err != nil || did.CancelledOrders != 1 {
		t.Fatal(did, err)
	}

	// Submit an order for the removed person, to simulate one that an interrupted cancellation left behind.
	submit(t, s, b, "b", Other, nil)
	join(t, s, "ola", wire.RoleMember, "SHA256:new")
	wantStates(t, s, b, Base, "b cancelled person_locked", "a cancelled person_locked")
	clean(t, s)
}

func ordersExpire(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	b := newBox(t, s, Owner)
	submit(t, s, b, "a", Owner, nil)
	late := Base.Add(time.Hour)
	wantStates(t, s, b, late, "a expired")
	if id := b.claim(t, s, late); id != "" {
		t.Errorf("the machine gets order %s after it expired", id)
	}

	if n := s.CountUnfinishedOrders(); n != (store.OrderCounts{}) {
		t.Errorf("%+v", n)
	}
	clean(t, s)
}

func ordersAreListedInPages(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	b, other := newBox(t, s, Member), newBox(t, s, Other)
	for i := range 5 {
		submit(t, s, b, fmt.Sprint("o", i), Member, nil)
	}

	submit(t, s, other, "theirs", Other, nil)
	list := func(filter store.OrderFilter, by machine.Requester) (ids []string) {
		t.Helper()
		filter.Limit, filter.Now = 2, Base
		for range 10 {
			page, next, err := s.Orders(t.Context(), filter, by)
			if err != nil || len(page) > 2 {
				t.Fatal(page, err)
			}
			for _, o := range page {
				ids = append(ids, o.ID)
			}
			if next == 0 {
				return ids
			}
			filter.BeforeNumber = next
		}

		t.Fatal("pagination does not terminate")
		return nil
	}

	all := []string{"theirs", "o4", "o3", "o2", "o1", "o0"}
	for _, c := range []struct {
		filter store.OrderFilter
		by     machine.Requester
		want   []string
	}{
		{store.OrderFilter{}, Owner, all},
		{store.OrderFilter{}, Member, all[1:]},
		{store.OrderFilter{Submitter: "ola"}, Owner, all[:1]},
		{store.OrderFilter{Submitter: "ola"}, Member, nil},
		{store.OrderFilter{ID: "o2"}, Owner, []string{"o2"}},
		{store.OrderFilter{State: wire.OrderDone}, Owner, nil},
		{store.OrderFilter{SubmittedSince: Base.Add(time.Second)}, Owner, nil},
		{store.OrderFilter{Machine: b.ID, ID: "o3"}, Member, []string{"o3"}},
		{store.OrderFilter{Machine: b.ID, ID: "o3"}, Other, nil},
		{store.OrderFilter{Machine: b.ID, ID: "none"}, Owner, nil},
	} {
		if got := list(c.filter, c.by); !slices.Equal(got, c.want) {
			t.Errorf("%+v as %s: %q, want %q", c.filter, c.by.Person, got, c.want)
		}
	}

	if _, err := s.CancelOrder(t.Context(), b.ID, "o3", "", Other, Base); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("unexpected result when another person cancels the order: %v", err)
	}
	if o, err := s.CancelOrder(t.Context(), b.ID, "o3", "", Member, Base); err != nil || o.State != wire.OrderCancelled {
		t.Error(o, err)
	}
}
