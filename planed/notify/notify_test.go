package notify

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/expirywarn"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// plane is a store in memory, and the recipient of the notifications. The ID of a machine is its name.
type plane struct {
	entries []wire.AuditEntry // if set, it replaces the entries of the orders
	t       *testing.T
	file    string
	stop    func()

	mu         sync.Mutex
	problems   map[string]problem
	orders     []*order.Order // each has one audit entry
	batch      wire.Batch     // the batch of those orders that have one
	refuse     string         // sending fails for this machine
	rejects    []string       // and for these events
	sent       []string
	accepted   []*wire.Notification
	tried      []*wire.Notification // including the rejected ones
	own        machine.OwnInterval  // of every machine
	last       map[string]time.Time // the last check-in of each machine that has stopped checking in
	labels     map[string]map[string]string
	names      map[string]string
	offline    bool // all sending fails
	attempts   int
	grouped    bool
	noDatabase bool
	election   Election
	facts      wire.Overview
	watch      *expirywarn.Watch
	has        []wire.MachineRelease // the versions of every machine
	reason     string                // why every agent has stopped; "" if they run
	checks     []string              // the failing checks of every machine

	sessions       wire.SessionCounts // of the machine web
	sessionNotices int
}

func withPlane(t *testing.T, test func(*plane)) {
	synctest.Test(t, func(t *testing.T) {
		p := &plane{t: t, file: filepath.Join(t.TempDir(), "notified.json"), problems: map[string]problem{"web": 0, "db": 0},
			last: map[string]time.Time{}, labels: map[string]map[string]string{}}
		p.start()
		defer func() { p.stop() }()
		test(p)
	})
}

func (p *plane) start() {
	ctx, cancel := context.WithCancel(p.t.Context())
	n, err := Open(ctx, Config{Store: p, Policy: machine.Policy{ConfiguredInterval: 30 * time.Second}, StateFile: p.file,
		PlaneURL: func() string { return "https://plane.example" }, Send: p.send, Log: hclog.NewNullLogger(), ExpiryWatch: p.watch, Overview: p.overview,
		GroupAllKinds: p.grouped, IsDatabaseUsable: p.hasDatabase, IsDepotDown: p.isDepotDown, Election: p.election})
	if err != nil {
		p.t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { n.Run(ctx) })
	p.stop = func() { cancel(); wg.Wait() }
}

func (p *plane) hasDatabase() (has bool) {
	p.locked(func() { has = !p.noDatabase })
	return has
}

func (p *plane) isDepotDown() (is bool) {
	p.locked(func() { is = p.facts.Depot.IsDown() })
	return is
}

func (p *plane) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *plane) set(id string, t problem) { p.locked(func() { p.problems[id] = t }) }

func (p *plane) end(id, state string, exit *int) {
	p.locked(func() { p.orders = append(p.orders, &order.Order{Machine: "web", ID: id, State: state, Exit: exit}) })
}

// expect lets the simulated time pass, and compares the summaries that were sent meanwhile.
func (p *plane) expect(wait time.Duration, want ...string) {
	p.t.Helper()
	synctest.Sleep(wait)
	var got []string
	p.locked(func() { got, p.sent = p.sent, nil })
	if !slices.Equal(got, want) {
		p.t.Fatalf("sent %q, want %q", got, want)
	}
}

func (p *plane) send(_ context.Context, doc *wire.Notification) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.attempts++
	p.tried = append(p.tried, doc)
	if p.offline || slices.Contains(p.rejects, doc.Event) || (p.refuse != "" && doc.Machine.ID == p.refuse) {
		return errors.New("the mail server is down")
	}
	p.accepted = append(p.accepted, doc)
	p.sent = append(p.sent, doc.Summary)
	return nil
}

func (p *plane) FindMachines(_ context.Context, sel store.Selection, _ wire.MachineSortKey, _ int) (found []wire.MachineSortKey, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if sel.Blocker == machine.SessionsIndexCode && p.sessions != (wire.SessionCounts{}) {
		return []wire.MachineSortKey{{ID: "web"}}, nil
	}

	for id, t := range p.problems {
		if last, silent := p.last[id]; silent && sel.Now.Sub(last) > sel.Policy.AbsenceTimeout() {
			t |= absent
		}
		warned := t&versionFailed != 0 && sel.Blocker == wire.CodeVersionFailed || t&unhealthy != 0 && sel.Blocker == wire.CodeHealthFailing ||
			t&depotBlocked != 0 && sel.Blocker == wire.CodeDepotBlocked
		if warned || t&absent == 0 && sel.Presence == wire.Present || t&absent != 0 && sel.Presence == wire.Absent ||
			t&blocked != 0 && sel.Readiness == wire.Blocked || t&cloned != 0 && sel.CloneSuspected {
			found = append(found, wire.MachineSortKey{ID: id})
		}
	}

	return found, nil
}

func (p *plane) Machine(_ context.Context, id string) (*machine.Row, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if _, ok := p.problems[id]; !ok {
		return nil, &store.MachineDeletedError{Deleted: &wire.Deleted{Machine: id}}
	}

	reported := machine.Reported{OwnInterval: p.own, Blockers: []wire.Blocker{{Code: "disk_floor"}, {Code: "clock_skew", Severity: wire.SeverityWarn}}}
	reported.Releases = p.has
	reported.Facts = map[string]string{wire.FactSessionsWaiting: strconv.Itoa(p.sessions.Waiting), wire.FactSessionsUnread: strconv.Itoa(p.sessions.FinishedUnread)}
	reported.Facts[wire.FactSessionNotices] = strconv.Itoa(p.sessionNotices)

	for _, name := range p.checks {
		reported.Blockers = append(reported.Blockers, wire.Blocker{
			Code:     wire.CodeHealthFailing,
			Severity: wire.SeverityWarn,
			Detail:   "the health check " + name + " fails",
		})
	}

	if p.reason != "" {
		reported.SaidLifecycle, reported.StopReason = wire.ReportedStopping, p.reason
	}

	return &machine.Row{ID: id, Name: p.names[id], Labels: p.labels[id], LastCheckIn: cmp.Or(p.last[id], time.Now()), Reported: reported}, nil
}

func (p *plane) Epoch() machine.Epoch { return machine.Epoch{} }

func (p *plane) Orders(_ context.Context, f store.OrderFilter, _ machine.Requester) ([]*order.Order, uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.orders), func(o *order.Order) bool { return !selects(f.ID, f.Batch, o) || f.Failed && !o.Failed(f.Now) }), 0, nil
}

func (p *plane) Audit(_ context.Context, f store.AuditFilter) (a wire.Audit, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.entries != nil {
		return wire.Audit{Head: wire.AuditHead{Seq: uint64(len(p.entries))}, Entries: p.entries[f.AfterSeq:]}, nil
	}

	a.Head.Seq = uint64(len(p.orders))
	for i, o := range p.orders[f.AfterSeq:] {
		a.Entries = append(a.Entries, wire.AuditEntry{
			Seq:     f.AfterSeq + uint64(i) + 1,
			Action:  "order.end",
			Subject: "machine:web",
			Detail:  map[string]string{"order": o.ID},
		})
	}

	return a, nil
}

func (p *plane) AuditHead(context.Context) (wire.AuditHead, error) {
	return wire.AuditHead{Seq: uint64(len(p.orders) + len(p.entries))}, nil
}

func TestOneCheckInOfMachineWithOwnIntervalIsNoReturn(t *testing.T) { // R9
	withPlane(t, func(p *plane) {
		p.locked(func() { p.own = 10 })
		p.set("web", absent)
		p.expect(10*time.Second, "web is absent")
		p.set("web", 0)
		p.expect(21 * time.Minute)
		p.expect(10*time.Minute, "web has returned")
	})
}

func TestFlappingMachineIsReportedOnce(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.set("web", absent)
		p.expect(10*time.Second, "web is absent")
		for range 20 { // a single check-in gets through every three minutes
			p.set("web", 0)
			p.expect(2 * time.Minute)
			p.set("web", absent)
			p.expect(time.Minute)
		}

		p.set("web", 0)
		p.expect(time.Hour, "web has returned")
		p.set("web", absent|blocked)
		p.expect(time.Hour, "web is absent")
		p.locked(func() { delete(p.problems, "web") })
		p.expect(time.Hour) // deleting an absent machine must not be reported as its return
	})
}

func TestShortBlockerIsNotReported(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.set("db", blocked)
		p.expect(50 * time.Second)
		p.set("db", 0)
		p.expect(time.Hour)
		p.set("db", blocked|cloned)
		p.expect(time.Hour, "two machines seem to use the credential of db", "db is blocked: disk_floor")
		p.set("db", 0)
		p.expect(time.Hour, "db is no longer blocked")
	})
}

func TestRestartRepeatsAndLosesNothing(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.set("db", absent)
		p.end("a", wire.OrderDone, new(0))
		p.end("b", wire.OrderDone, new(3))
		p.end("c", wire.OrderCancelled, nil)
		p.expect(time.Minute, "db is absent", "order b failed on web: exit code 3")
		p.locked(func() { p.refuse = "web" })
		p.end("d", wire.OrderExpired, nil)
		p.expect(time.Minute)
		p.stop()
		p.refuse = ""
		p.end("e", wire.OrderInterrupted, nil)
		p.start()
		p.expect(time.Hour, "order d failed on web: expired", "order e failed on web: interrupted")

		p.stop()
		if err := os.WriteFile(p.file, []byte(`{"reported":`), 0o600); err != nil {
			p.t.Fatal(err)
		}
		p.start()
		p.expect(time.Hour, "db is absent")
	})
}

func TestFailedEventIsRetriedAndDelaysNoOther(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.refuse = "web" })
		p.set("web", absent)
		p.set("db", absent)
		p.expect(10*time.Second, "db is absent")
		p.expect(time.Hour)
		p.locked(func() { p.refuse = "db" })
		p.set("db", 0)
		p.expect(time.Hour, "web is absent")
		p.set("web", 0)
		p.expect(11*time.Hour, "web has returned")
		p.locked(func() { p.refuse = "" })
		p.expect(24 * time.Hour) // the notification of db's return was dropped after too many failed attempts
	})
}
