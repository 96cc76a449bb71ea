package server

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// waiter is a machine that has had an order.
type waiter struct {
	name   string
	order  *wire.Order
	ticket depot.BellTicket
	conn   net.Conn
}

func (f *fixture) newWaiter(reservation depot.Reservation) *waiter {
	o := &wire.Order{Audience: rand.Text(), Machine: "m", ID: "o"}
	grant, err := reservation.Grant(depot.SlotOf(o.Audience, o.Machine, o.ID, o.ExpiresAt.Time))
	must(f.t, err)
	o.Depot = &wire.OrderDepot{DepotGrant: grant}
	ticket, _ := depot.BellTicketOf(o)
	return &waiter{name: depot.BellName(o.Audience, o.Machine, f.server.Pin()), order: o, ticket: ticket}
}

func (f *fixture) wait(w *waiter) error {
	w.ticket.Depot.URL = f.url // a restart changes the port
	conn, err := depot.DialBell(f.t.Context(), w.ticket, w.name, nil)
	if err == nil {
		w.conn = conn
		f.t.Cleanup(func() { conn.Close() })
	}
	return err
}

func (f *fixture) setBellLimits(limits bellLimits) {
	f.server.bells.mu.Lock()
	defer f.server.bells.mu.Unlock()
	f.server.bells.limits = limits
}

func nextSignal(conn net.Conn) (byte, error) {
	conn.SetReadDeadline(time.Now().Add(time.Minute))
	signal := make([]byte, 1)
	_, err := io.ReadFull(conn, signal)
	return signal[0], err
}

func wantSignal(t *testing.T, conn net.Conn, want byte) {
	t.Helper()
	if got, err := nextSignal(conn); got != want || err != nil {
		t.Fatalf("got the signal %d and %v, want %d", got, err, want)
	}
}

func wantClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := nextSignal(conn); err == nil || os.IsTimeout(err) {
		t.Fatalf("got %v, want a closed connection", err)
	}
}

func TestRingReachesOnlyItsMachineOnce(t *testing.T) { // R64
	f := newFixture(t)
	reservation := f.reservation(1)
	rung, other := f.newWaiter(reservation), f.newWaiter(reservation)
	must(t, f.wait(rung))
	must(t, f.wait(other))

	must(t, f.Ring(t.Context(), []string{randomDigest(), rung.name, rung.name}))
	wantSignal(t, rung.conn, depot.BellRing)
	for _, w := range []*waiter{rung, other} {
		w.conn.Write([]byte{depot.BellPing})
		wantSignal(t, w.conn, depot.BellPing)
	}

	other.conn.Write([]byte("data"))
	wantClosed(t, other.conn)
}

func TestTicketHoldsOneBellAndCannotWrite(t *testing.T) { // R64
	f := newFixture(t)
	w := f.newWaiter(f.reservation(1 << 10))
	must(t, f.wait(w))
	first := w.conn
	w.name = randomDigest()
	must(t, f.wait(w))
	wantClosed(t, first)

	grant := w.order.Depot.DepotGrant
	grant.Token = w.ticket.Proof
	writer := depot.NewSlotWriter(&grant, depot.Route{})
	defer writer.Close()
	slot := depot.SlotOf(w.order.Audience, w.order.Machine, w.order.ID, w.order.ExpiresAt.Time)
	wantRefusal(t, writer.Put(t.Context(), depot.Object{Slot: slot, Stream: depot.StreamOutput}, []byte("x")), http.StatusForbidden)

	f.ahead.Store(int64(depot.BellLifetime))
	must(t, f.wait(w))
	f.ahead.Store(int64(depot.BellLifetime + 2*time.Hour))
	wantRefusal(t, f.wait(w), http.StatusForbidden)
}

func TestRemovalCanStillRingBellsOfRemovedKey(t *testing.T) { // R64
	f := newFixture(t)
	reservation := f.reservation(1)
	w := f.newWaiter(reservation)
	must(t, f.wait(w))

	f.allow(newSigner(t))
	wantRefusal(t, f.wait(f.newWaiter(reservation)), http.StatusForbidden)
	f.server.closeBellsOfRemovedKeys()
	f.ahead.Store(int64(removedKeyGrace / 2))
	f.server.closeBellsOfRemovedKeys()
	must(t, f.Ring(t.Context(), []string{w.name}))
	wantSignal(t, w.conn, depot.BellRing)

	f.ahead.Store(int64(removedKeyGrace))
	f.server.closeBellsOfRemovedKeys()
	wantClosed(t, w.conn)
}

// reserveWithLimitedKey adds a limited key to the signers file.
func (f *fixture) reserveWithLimitedKey(t *testing.T) depot.Reservation {
	job := newSigner(t)
	limited := append([]byte(`command="true" `), ssh.MarshalAuthorizedKey(job.PublicKey())...)
	must(t, os.WriteFile(f.config.SignersFile, append(limited, ssh.MarshalAuthorizedKey(f.signer.PublicKey())...), 0o600))
	ofJob, err := f.Reserve(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 1))
	must(t, err)
	return ofJob
}

func TestLimitedKeyReplacesOnlyItsOwnBells(t *testing.T) { // R64
	f := newFixture(t)
	job := f.newWaiter(f.reserveWithLimitedKey(t))
	must(t, f.wait(job))
	first := job.conn
	must(t, f.wait(job))
	wantClosed(t, first)

	full := f.newWaiter(f.reservation(1))
	full.name = job.name
	must(t, f.wait(full))
	wantClosed(t, job.conn)

	wantRefusal(t, f.wait(job), http.StatusServiceUnavailable)
	must(t, f.Ring(t.Context(), []string{full.name}))
	wantSignal(t, full.conn, depot.BellRing)
}

func TestRingsDoNotPileUpBehindMachineThatDoesNotRead(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		near, machine := net.Pipe()
		defer machine.Close()
		b := newBell("name", ticketKey{}, false)
		b.conn = near
		go b.echoPings()
		machine.Write([]byte{depot.BellPing})
		time.Sleep(bellWriteTimeout / 2)

		var held atomic.Int32
		for range 100 {
			held.Add(1)
			go func() {
				defer held.Add(-1)
				b.ring()
			}()
		}
		synctest.Wait()
		if got := held.Load(); got != 1 {
			t.Errorf("%d rings wait behind the echo, want 1", got)
		}

		synctest.Sleep(bellWriteTimeout / 2)
		if got := held.Load(); got != 0 {
			t.Errorf("%d rings still wait after the echo's deadline", got)
		}
		wantClosed(t, machine)
	})
}

func TestLimitedKeyGetsHalfOfBellsBehindProxy(t *testing.T) { // R64
	f := newFixture(t)
	ofJob := f.reserveWithLimitedKey(t)

	var last *waiter
	for _, reservation := range []depot.Reservation{ofJob, f.reservation(1)} {
		for range maxProxiedBells / 2 {
			last = f.newWaiter(reservation)
			must(t, f.wait(last))
		}
		wantRefusal(t, f.wait(f.newWaiter(reservation)), http.StatusServiceUnavailable)
	}
	must(t, f.wait(last)) // a machine that returns replaces its own bell
}

func TestDepotRestartsUnderManyWaitingMachines(t *testing.T) { // R64
	tier.Slow(t)
	const count = 2000
	if openFileLimit() < 3*count {
		t.Skip("the limit on open files is too low")
	}

	f := newFixture(t)
	reservation := f.reservation(1)
	waiters := make([]*waiter, count)
	for i := range waiters {
		waiters[i] = f.newWaiter(reservation)
	}
	waitAll := func() {
		f.setBellLimits(bellLimits{total: count, proxied: maxBells})
		for _, w := range waiters {
			must(t, f.wait(w))
		}
	}

	waitAll()
	f.stop()
	f.start()
	for _, w := range waiters {
		wantClosed(t, w.conn)
		w.conn.Close()
	}
	waitAll()

	if open := f.server.openConns.Load(); open != 0 {
		t.Errorf("%d bells count as connections", open)
	}
	wantRefusal(t, f.wait(f.newWaiter(reservation)), http.StatusServiceUnavailable)
	for part := range slices.Chunk(waiters, depot.MaxRings) {
		var names []string
		for _, w := range part {
			names = append(names, w.name)
		}
		must(t, f.Ring(t.Context(), names))
	}
	for _, w := range waiters {
		wantSignal(t, w.conn, depot.BellRing)
	}
}

func TestBellLimitFollowsMemoryAndOpenFiles(t *testing.T) {
	for _, c := range []struct {
		name, hostKiB, cgroupBytes string
		openFiles                  int64
		want                       int
	}{
		{"large server", "16000000", "1073741824", 16384, maxBells},
		{"512 MB", "480000", "1073741824", 16384, 1875},
		{"small cgroup", "16000000", "134217728", 16384, 1024},
		{"unknown memory", "", "max", 16384, 2048},
		{"few files", "16000000", "max", 1024, 128},
	} {
		root := fstest.MapFS{
			"proc/meminfo":                          {Data: []byte("MemTotal:       " + c.hostKiB + " kB\nMemFree: 1 kB\n")},
			"proc/self/cgroup":                      {Data: []byte("0::/system.slice/depotd.service\n")},
			"sys/fs/cgroup/system.slice/memory.max": {Data: []byte(c.cgroupBytes + "\n")},
		}
		if got := bellLimitsFor(root, c.openFiles).total; got != c.want {
			t.Errorf("%s: got %d bells, want %d", c.name, got, c.want)
		}
	}
}

func FuzzRing(f *testing.F) {
	f.Add([]byte(randomDigest() + "\n\x00 x"))
	s := &Server{bells: newBellTable(bellLimits{})}
	f.Fuzz(func(t *testing.T, body []byte) {
		must(t, s.ringBells(nil, &http.Request{Body: io.NopCloser(bytes.NewReader(body))}))
	})
}
