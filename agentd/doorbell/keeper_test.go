package doorbell

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/depot"
)

const (
	interval = 30 * time.Second
	day      = 24 * time.Hour
)

func ticketOf(url, signer string) Ticket {
	return Ticket{BellTicket: depot.BellTicket{Depot: depot.Location{URL: url}, Proof: "proof"}, Signer: signer}
}

var danas = ticketOf("https://depot", "dana")

type machine struct {
	Keeper
	dials, open, claims, pings, rings atomic.Int64

	isRemoved atomic.Bool
	slept     atomic.Int64 // a time.Duration
	dialErr   error
	depotSide atomic.Pointer[net.Conn]
}

// meteredConn counts what the machine sends and receives.
type meteredConn struct {
	net.Conn
	m *machine
}

func (c meteredConn) Write(p []byte) (int, error) {
	c.m.pings.Add(1)
	return c.Conn.Write(p)
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && p[0] == depot.BellRing {
		c.m.rings.Add(1)
	}
	return n, err
}

// start runs a keeper that has checked in. serve() is the depot's side of each connection.
func start(t *testing.T, file string, serve func(net.Conn)) *machine {
	m := new(machine)
	m.File = file
	m.Log = hclog.NewNullLogger()
	m.Now = func() time.Time { return time.Now().Add(time.Duration(m.slept.Load())) }
	m.Permits = func(Ticket) bool { return !m.isRemoved.Load() }
	m.Claim = func() { m.claims.Add(1) }
	m.Dial = func(context.Context, Ticket) (net.Conn, error) {
		m.dials.Add(1)
		if m.dialErr != nil {
			return nil, m.dialErr
		}

		near, far := net.Pipe()
		m.open.Add(1)
		m.depotSide.Store(&far)
		go func() {
			defer m.open.Add(-1)
			defer far.Close()
			serve(far)
		}()
		return meteredConn{near, m}, nil
	}

	m.Init()
	go m.Run(t.Context())
	m.OnCheckIn(interval)
	synctest.Wait()
	return m
}

func startAfterOrder(t *testing.T, serve func(net.Conn)) *machine {
	m := start(t, filepath.Join(t.TempDir(), "bell"), serve)
	m.order(danas, true)
	return m
}

func (m *machine) order(t Ticket, isFullSigner bool) {
	m.OnOrder(t, isFullSigner)
	synctest.Wait()
}

func (m *machine) checkInFor(d, interval time.Duration) {
	for range d / interval {
		time.Sleep(interval)
		m.OnCheckIn(interval)
		synctest.Wait()
	}
}

func (m *machine) ring() {
	(*m.depotSide.Load()).Write([]byte{depot.BellRing})
	synctest.Wait()
}

func (m *machine) want(t *testing.T, when string, dials, open int64) {
	t.Helper()
	synctest.Wait()
	if m.dials.Load() != dials || m.open.Load() != open {
		t.Errorf("%s: %d dials and %d open, want %d and %d", when, m.dials.Load(), m.open.Load(), dials, open)
	}
}

func echo(c net.Conn)    { io.Copy(c, c) }
func discard(c net.Conn) { io.Copy(io.Discard, c) }

func forgetAfter(d time.Duration) func(net.Conn) {
	return func(c net.Conn) {
		c.SetReadDeadline(time.Now().Add(d))
		echo(c)
		c.SetReadDeadline(time.Time{})
		discard(c)
	}
}

func ringEvery(d time.Duration) func(net.Conn) {
	return func(c net.Conn) {
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			echo(c)
		}()
		for {
			select {
			case <-closed:
				return
			case <-time.After(d):
				c.Write([]byte{depot.BellRing})
			}
		}
	}
}

func TestMachineWaitsForTwoWeeksOnOneConnection(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := start(t, filepath.Join(t.TempDir(), "bell"), echo)
		m.want(t, "without an order", 0, 0)

		m.order(danas, true)
		m.checkInFor(depot.BellLifetime-time.Minute, interval)
		m.ring()
		m.want(t, "before the end", 1, 1)
		if got := m.claims.Load(); got != 2 {
			t.Errorf("got %d claims, want one for the connection and one for the ring", got)
		}

		m.checkInFor(2*time.Minute, interval)
		m.want(t, "after two weeks", 1, 0)
	})
}

func TestBellStaysWithinTrafficBudget(t *testing.T) { // R45
	const days = 3
	for name, serve := range map[string]func(net.Conn){
		"good depot":                    echo,
		"depot hangs up":                func(net.Conn) {},
		"NAT forgets before first ping": discard,
		"NAT forgets after 11 minutes":  forgetAfter(11 * time.Minute),
		"flood of rings":                ringEvery(time.Millisecond),
		"ring for each check-in":        ringEvery(interval),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startAfterOrder(t, serve)
				m.checkInFor(days*day, interval)

				spent := m.dials.Load()*connectionBytes + m.pings.Load()*pingBytes + m.rings.Load()*ringBytes + m.claims.Load()*claimBytes
				if month := maxSavedBytes + (spent-maxSavedBytes)*30/days; month > 5e6 {
					t.Errorf("a month costs %d bytes: %d dials and %d claims in %d days", month, m.dials.Load(), m.claims.Load(), days)
				}
			})
		})
	}
}

func TestOnlyOrdersJustifyManyClaims(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		for range 1000 {
			m.ring()
			m.order(danas, true)
		}
		if got := m.claims.Swap(0); got != 1001 {
			t.Errorf("1,000 orders caused %d claims, want one each and one for the connection", got)
		}

		for range 100 {
			m.ring()
			m.OnPickUp()
			m.order(danas, true)
		}
		if got := m.claims.Swap(0); got > 2*maxClaims {
			t.Errorf("orders that SSH announces too caused %d claims", got)
		}

		m.checkInFor(time.Hour, interval)
		for range 100 {
			m.ring()
		}
		if got := m.claims.Load(); got != maxClaims {
			t.Errorf("100 rings without orders caused %d claims, want %d", got, maxClaims)
		}
	})
}

func TestMachineStopsWaiting(t *testing.T) { // R64
	for name, change := range map[string]func(*machine){
		"long interval":   func(m *machine) { m.checkInFor(time.Minute, time.Minute) },
		"failed check-in": (*machine).OnOffline,
		"no check-ins":    func(*machine) { time.Sleep(depot.BellSilenceLimit + time.Second) },
		"removed signer": func(m *machine) {
			m.isRemoved.Store(true)
			m.checkInFor(interval, interval)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := startAfterOrder(t, echo)
			change(m)
			m.want(t, name, 1, 0)
		})
	}
}

func TestMachineReturnsToRestartedDepotOnlyAfterCheckIn(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		m.checkInFor(time.Hour, interval)
		(*m.depotSide.Load()).Close()
		time.Sleep(interval)
		m.want(t, "before the check-in", 1, 0)

		m.OnCheckIn(interval)
		m.want(t, "after the check-in", 2, 1)
		if got := m.claims.Load(); got != 2 {
			t.Errorf("got %d claims, want one for each connection", got)
		}
	})
}

func TestMachineReconnectsAtFirstCheckInAfterSuspend(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, discard)
		m.slept.Store(int64(8 * time.Hour))
		m.OnCheckIn(interval)
		m.want(t, "after a night", 2, 1)

		m.slept.Add(int64(depot.BellLifetime))
		m.OnCheckIn(interval)
		m.want(t, "after two weeks", 2, 0)
	})
}

func TestBellYieldsToWorkThatGetsNoConnection(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		dir := t.TempDir()
		m.TakeMark(dir)
		m.want(t, "without a mark", 1, 1)

		MarkNoConnection(dir)
		m.TakeMark(dir)
		m.want(t, "after the mark", 1, 0)

		m.checkInFor(yieldDuration-time.Minute, interval)
		m.order(danas, true)
		m.want(t, "within the hour", 1, 0)

		m.checkInFor(2*time.Minute, interval)
		m.TakeMark(dir)
		m.want(t, "after the hour", 2, 1)
	})
}

func TestBellIsNotBlamedIfDepotIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, discard)
		m.OnNoConnection()
		m.checkInFor(interval, interval)
		m.want(t, "at the next check-in", 2, 1)
	})
}

func TestDepotWithoutBellsIsAskedOnceAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := start(t, filepath.Join(t.TempDir(), "bell"), echo)
		m.dialErr = &depot.Refusal{Status: http.StatusNotFound}
		m.order(danas, true)
		m.checkInFor(90*time.Minute, interval)
		m.want(t, "after 90 minutes", 2, 0)
	})
}

func TestTicketSurvivesRestartAndIsRarelyWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		start(t, m.File, echo).want(t, "after a restart", 1, 1)
		if err := os.WriteFile(m.File, []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		start(t, m.File, echo).want(t, "with a damaged file", 0, 0)

		m.checkInFor(time.Hour, interval)
		m.order(ticketOf("https://depot", "mo"), true)
		if got := readTicket(m.File).Signer; got != "" {
			t.Errorf("within a day, it saved the ticket of %q", got)
		}

		m.checkInFor(day, interval)
		m.order(ticketOf("https://depot", "ira"), true)
		if got := readTicket(m.File).Signer; got != "ira" {
			t.Errorf("after a day, the file has the ticket of %q", got)
		}
	})
}

func TestOnlyFullSignerMovesMachineToAnotherDepot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		m.order(Ticket{}, true)
		m.order(ticketOf("https://other", "ci"), false)
		m.want(t, "after a limited key's order", 1, 1)

		m.order(ticketOf("https://other", "dana"), true)
		m.want(t, "after a full signer's order", 2, 1)
	})
}

func TestRingClaimsAfterReconnectOnEmptyBudget(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := start(t, filepath.Join(t.TempDir(), "bell"), echo)
		m.mu.Lock()
		m.allowance.bytes = 0
		m.mu.Unlock()
		m.order(danas, true)
		m.want(t, "without savings", 0, 0)

		for i := 0; i < 1000 && m.open.Load() == 0; i++ {
			m.checkInFor(interval, interval)
		}
		m.checkInFor(4*interval, interval) // the first ping
		m.ring()
		if got := m.claims.Load(); got != 2 {
			t.Errorf("got %d claims, want one for the connection and one for the ring", got)
		}
	})
}

func TestLimitedKeyReplacesOnlyOldOrUnusableFullTicket(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := start(t, filepath.Join(t.TempDir(), "bell"), echo)
		ci := ticketOf("https://depot", "ci")
		wantSigner := func(m *machine, when, want string) {
			t.Helper()
			m.order(ci, false)
			m.mu.Lock()
			defer m.mu.Unlock()
			if got := m.ticket.Signer; got != want {
				t.Errorf("%s: it has the ticket of %q, want %q", when, got, want)
			}
		}

		wantSigner(m, "without a ticket", "ci")
		m.order(danas, true)
		wantSigner(start(t, m.File, echo), "after a restart", "dana")

		m.slept.Store(int64(fullPrecedence - time.Second))
		wantSigner(m, "within a week", "dana")
		m.slept.Store(int64(fullPrecedence))
		wantSigner(m, "after a week", "ci")

		m.order(danas, true)
		m.isRemoved.Store(true)
		m.checkInFor(interval, interval)
		wantSigner(m, "after the full signer's removal", "ci")
	})
}

func TestOrderKeepsPauseAfterFailedCheckIn(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		m := startAfterOrder(t, echo)
		m.OnOffline()
		m.want(t, "after the failure", 1, 0)

		m.OnCheckIn(interval)
		m.order(danas, true)
		m.want(t, "after an order", 1, 0)

		m.checkInFor(interval, interval)
		m.want(t, "after the pause", 2, 1)
	})
}
