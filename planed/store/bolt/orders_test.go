package bolt

import (
	"errors"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/storetest"
)

// The orders in a backup were possibly run or cancelled after the backup was made.
func TestRestoredBackupCancelsOrders(t *testing.T) { // R38
	path := filepath.Join(t.TempDir(), "plane.db")
	clock := func() time.Time { return storetest.Base }
	s := open(t, path, Options{Create: true, Now: clock})
	b := orderedBox(t, s, storetest.Base)
	if did, err := s.ClaimOrder(t.Context(), b, order.Claim{MachineIdle: true}); err != nil || did.Order == nil {
		t.Fatalf("ClaimOrder: got did %v, error %v; want did.Order set and no error", did, err)
	}

	submitOrder(t, s, b.Machine, "second", storetest.Base)
	s.Close()
	if err := CompactAndMarkBackup(path, storetest.Base, store.RootCertInfo{}); err != nil {
		t.Fatal(err)
	}

	s = open(t, path, Options{Offline: true, AllowBackup: true, Now: clock})
	if v, err := s.ConvertToLive(t.Context(), "local:restore", storetest.Base); err != nil || v.Orders != 2 {
		t.Fatalf("ConvertToLive: got %+v, error %v; want Orders = 2 and no error", v, err)
	}

	all, _, err := s.Orders(t.Context(), store.OrderFilter{Limit: 9, Now: storetest.Base}, storetest.Owner)
	if err != nil || len(all) != 2 {
		t.Fatalf("Orders: got all %v, error %v; want 2 entries in all and no error", all, err)
	}

	for i, want := range []string{wire.OrderCancelled, wire.OrderInterrupted} {
		if all[i].State != want || all[i].Code != wire.OrderPlaneRestored {
			t.Errorf("order %s is %s with the code %q, want %s", all[i].ID, all[i].State, all[i].Code, want)
		}
	}

	if did, err := s.ClaimOrder(t.Context(), b, order.Claim{MachineIdle: true}); err != nil || did.Order != nil {
		t.Error("the machine gets an order of the backup:", did.Order, err)
	}
}

// orderedBox admits a machine of a new person and submits an order for it.
func orderedBox(t *testing.T, s *Store, now time.Time) store.MachineRequest {
	t.Helper()
	inv := secret.New("fi_")
	err := s.Invite(t.Context(), store.Invitation{
		InvitedBy:     "local:init",
		Digest:        inv.Digest(),
		InvitedPerson: "dana",
		Role:          wire.RoleOwner,
		At:            now,
		ExpiresAt:     now.Add(time.Hour),
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, err = s.Login(t.Context(), store.Login{
		Fingerprint:      "SHA256:d",
		Key:              "k",
		Invitation:       inv.Digest(),
		NewSessionDigest: secret.New("fs_").Digest(),
		At:               now,
		ExpiresAt:        now.Add(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}

	cred := secret.New("fm_")
	a, err := s.Admit(t.Context(), machine.Admission{By: storetest.Owner, Installation: secret.New("").Digest(), CredentialDigest: cred.Digest()}, now)
	if err != nil {
		t.Fatal(err)
	}

	submitOrder(t, s, a.Row.ID, "first", now)
	return store.MachineRequest{Machine: a.Row.ID, Presented: machine.Bearer(cred.Digest()), At: now}
}

func submitOrder(t *testing.T, s *Store, machine, id string, now time.Time) {
	t.Helper()
	sub := &wire.OrderSubmission{MachineID: machine, ID: id, ExpiresAt: wire.Time{Time: now.Add(time.Hour)}, SealedOrder: []byte("text")}
	if _, created, err := s.SubmitOrder(t.Context(), sub, storetest.Owner, now); err != nil || !created {
		t.Fatalf("SubmitOrder: got created %v, error %v; want created = true and no error", created, err)
	}
}

func TestEndedOrderIsForgottenAfter30Days(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(filepath.Join(t.TempDir(), "db"), Options{Create: true, FlushInterval: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()

		b := orderedBox(t, s, time.Now())
		state := func() string {
			all, _, err := s.Orders(t.Context(), store.OrderFilter{Limit: 9, Now: time.Now()}, storetest.Owner)
			if err != nil {
				t.Fatal(err)
			}
			if len(all) == 0 {
				return ""
			}
			return all[0].State
		}

		time.Sleep(3 * time.Hour)
		if got, n := state(), s.CountUnfinishedOrders(); got != wire.OrderExpired || n.Waiting != 0 || n.UnfinishedBytes != 0 {
			t.Errorf("after the expiry, the order is %s, and the store counts %+v", got, n)
		}

		time.Sleep(order.Retention - 3*time.Hour)
		if got := state(); got != wire.OrderExpired {
			t.Errorf("the record is gone too early: %q", got)
		}

		time.Sleep(3 * time.Hour)
		if got := state(); got != "" {
			t.Errorf("an old order is still %s", got)
		}
		submitOrder(t, s, b.Machine, "first", time.Now())
	})
}

// Requests that change an order do not count toward a machine's rate limit, because the plane already limits how many
// orders people submit. A machine can therefore run many short orders quickly. Its requests that change no order are
// limited.
func TestMachineRunsManyShortOrders(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "plane.db"), Options{Create: true, Now: func() time.Time { return storetest.Base }})
	b := orderedBox(t, s, storetest.Base)
	b.RateLimitInterval = 10 * time.Second

	exit := 0
	for i := range 100 {
		submitOrder(t, s, b.Machine, "o"+strconv.Itoa(i), storetest.Base)
		did, err := s.ClaimOrder(t.Context(), b, order.Claim{MachineIdle: true})
		if err != nil || did.Order == nil {
			t.Fatalf("ClaimOrder: got %v, did %v, error %v; want did.Order set and no error", i, did, err)
		}
		for _, r := range []wire.OrderReport{{State: wire.OrderRunning}, {State: wire.OrderDone, ExitCode: &exit}} {
			if _, err := s.ApplyOrderReport(t.Context(), b, did.Order.ID, &r); err != nil {
				t.Fatalf("ApplyOrderReport failed: %v, %v", i, err)
			}
		}
	}

	for range 100 {
		if _, err := s.ApplyOrderReport(t.Context(), b, "none", nil); errors.As(err, new(*store.RateLimitError)) {
			return
		}
	}
	t.Error("a machine can send any number of reports about nothing")
}
