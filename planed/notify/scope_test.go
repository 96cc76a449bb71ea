package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// device is a machine of a customer.
type device struct {
	name, customer string
	problems       problem
	silentSince    time.Time
}

// customers is a store of devices, and their customers' destinations. The embedded Store is nil, so a Notifier that reads
// orders, users or the audit log panics.
type customers struct {
	Store
	t   *testing.T
	dir string

	mu          sync.Mutex
	devices     map[string]device
	broken      map[string]bool // by customer; a delivery then hangs, and fails
	received    map[string][]wire.ScopedNotification
	latest      *Notifier // of the last call of serve
	searchDelay time.Duration
}

func newCustomers(t *testing.T) *customers {
	return &customers{
		t: t, dir: t.TempDir(),
		devices: map[string]device{}, broken: map[string]bool{}, received: map[string][]wire.ScopedNotification{},
	}
}

func (c *customers) Epoch() machine.Epoch { return machine.Epoch{} }

func (c *customers) AuditHead(context.Context) (wire.AuditHead, error) { return wire.AuditHead{}, nil }

func (d device) row(id string) *machine.Row {
	row := &machine.Row{ID: id, Name: d.name, Owner: "lentils", LastCheckIn: time.Now(), CloneSuspected: d.problems&cloned != 0}
	row.Labels = map[string]string{"customer": d.customer, "price": "lentils"}
	row.Reported.SaidLifecycle = wire.ReportedRunning
	row.Reported.Facts = map[string]string{"kernel": "lentils"}
	if !d.silentSince.IsZero() {
		row.LastCheckIn = d.silentSince
	}

	if d.problems&blocked != 0 {
		full := wire.Blocker{Code: "disk_floor", Severity: wire.SeverityBlock, Detail: "lentils", Remedy: "lentils"}
		row.Reported.Blockers = append(row.Reported.Blockers, full)
	}
	if d.problems&unhealthy != 0 {
		failing := wire.Blocker{Code: wire.CodeHealthFailing, Severity: wire.SeverityWarn, Detail: "the health check till fails: lentils"}
		row.Reported.Blockers = append(row.Reported.Blockers, failing)
	}
	return row
}

func (c *customers) Machine(_ context.Context, id string) (*machine.Row, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.devices[id].row(id), nil
}

func (c *customers) FindMachines(
	_ context.Context, sel store.Selection, _ wire.MachineSortKey, _ int,
) (found []wire.MachineSortKey, _ error) {
	time.Sleep(c.searchDelay)
	c.mu.Lock()
	defer c.mu.Unlock()

	for id, d := range c.devices {
		if sel.Matches(d.row(id), c.Epoch()) {
			found = append(found, wire.MachineSortKey{Name: d.name, ID: id})
		}
	}
	return found, nil
}

// put adds or changes a device.
func (c *customers) put(id, name, customer string, problems problem) {
	c.mu.Lock()
	defer c.mu.Unlock()

	d := device{name: name, customer: customer, problems: problems}
	if problems&absent != 0 {
		d.silentSince = c.devices[id].silentSince
		if d.silentSince.IsZero() {
			d.silentSince = time.Now()
		}
	}
	c.devices[id] = d
}

func (c *customers) serve(customer string) (stop func()) {
	send := func(ctx context.Context, doc *wire.ScopedNotification) error {
		c.mu.Lock()
		isBroken := c.broken[customer]
		if !isBroken {
			c.received[customer] = append(c.received[customer], *doc)
		}
		c.mu.Unlock()

		if !isBroken {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(programTimeout):
		}
		return errors.New("the webhook hangs")
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	n, err := Open(ctx, Config{
		Store: c, Policy: machine.Policy{ConfiguredInterval: 30 * time.Second}, StateFile: filepath.Join(c.dir, customer),
		PlaneURL: func() string { return "https://plane.example" }, Log: hclog.NewNullLogger(), GroupAllKinds: true,
		Scope: &Scope{Labels: wire.Selector{{Key: "customer", Value: customer}}, Send: send},
	})
	if err != nil {
		c.t.Fatal(err)
	}

	c.latest = n
	var wg sync.WaitGroup
	wg.Go(func() { n.Run(ctx) })
	return func() { cancel(); wg.Wait() }
}

// expect lets the simulated time pass, and compares the summaries that a customer has received meanwhile.
func (c *customers) expect(wait time.Duration, customer string, want ...string) []wire.ScopedNotification {
	c.t.Helper()
	synctest.Sleep(wait)

	c.mu.Lock()
	defer c.mu.Unlock()
	docs := c.received[customer]
	delete(c.received, customer)

	var got []string
	for _, doc := range docs {
		got = append(got, doc.Summary)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("%s received %q, want %q", customer, got, want)
	}
	if text, _ := json.Marshal(docs); strings.Contains(string(text), "lentils") {
		c.t.Fatalf("%s received a label, a fact, an owner or a remedy: %s", customer, text)
	}
	return docs
}

func TestCustomerGetsOwnPartOfGroup(t *testing.T) { // R65
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(t)
		defer c.serve("a")()
		defer c.serve("b")()
		setAll := func(problems problem) {
			c.put("b0", "banana", "b", problems)
			for i := range 5 {
				c.put(fmt.Sprint("a", i), fmt.Sprint("apple", i), "a", problems)
			}
		}

		setAll(absent)
		group := c.expect(5*time.Minute, "a", "5 machines are absent: apple0, apple1, apple2 and 2 more")[0].Group
		if group.Count != 5 || len(group.FirstMachines) != 5 {
			t.Errorf("got the group %+v, want the five machines of a", group)
		}
		c.expect(0, "b", "banana is absent")

		setAll(0)
		c.expect(10*time.Minute, "a", "5 machines have returned: apple0, apple1, apple2 and 2 more")
		c.expect(0, "b", "banana has returned")

		setAll(unhealthy)
		many := c.expect(time.Minute, "a", "5 machines have the warning health_failing (till): apple0, apple1, apple2 and 2 more")
		one := c.expect(0, "b", "banana has the warning health_failing")
		if want := "health_failing: till"; many[0].Cause != want || one[0].Cause != want {
			t.Errorf("got the causes %q and %q, want %q", many[0].Cause, one[0].Cause, want)
		}
	})
}

func TestReturnGoesToThoseWhoWereTold(t *testing.T) { // R65
	for name, test := range map[string]struct {
		ids              []string
		outage, recovery string
	}{
		"one machine": {[]string{"1"}, "banana1 is absent", "banana1 has returned"},
		"a group":     {[]string{"1", "2"}, "2 machines are absent: banana1, banana2", "2 machines have returned: banana1, banana2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCustomers(t)
				setAll := func(name, customer string, problems problem) {
					for _, id := range test.ids {
						c.put(id, name+id, customer, problems)
					}
				}

				stop := c.serve("b")
				setAll("banana", "b", absent)
				c.expect(5*time.Minute, "b", test.outage)
				stop()

				defer c.serve("b")()
				setAll("lentils", "a", absent)
				c.expect(time.Hour, "b")

				defer c.serve("a")()
				setAll("lentils", "a", 0)
				if m := c.expect(time.Hour, "b", test.recovery)[0].Machine; m != nil && m.Presence+m.Lifecycle+m.Readiness != "" {
					t.Errorf("b learned the state of a's machine: %+v", m)
				}
				c.expect(0, "a")

				setAll("lentils", "a", absent)
				c.expect(time.Hour, "b")
			})
		})
	}
}

func TestFormerCustomerLearnsOfNoNewProblem(t *testing.T) { // R65
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(t)
		defer c.serve("b")()
		c.put("1", "banana", "b", unhealthy)
		c.expect(time.Minute, "b", "banana has the warning health_failing")

		for _, problems := range []problem{unhealthy | blocked | cloned, unhealthy | absent, unhealthy} {
			c.put("1", "lentils", "a", problems)
			c.expect(time.Hour, "b")
		}

		c.put("1", "lentils", "a", blocked)
		c.expect(time.Hour, "b", "banana no longer has the warning health_failing")
	})
}

func TestBrokenDestinationDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(t)
		c.broken["a"] = true
		defer c.serve("a")()
		defer c.serve("b")()

		c.put("1", "apple", "a", unhealthy)
		c.expect(15*time.Second, "a")
		c.put("2", "banana", "b", unhealthy)
		c.expect(10*time.Second, "b", "banana has the warning health_failing")
		c.expect(time.Hour, "a")

		c.mu.Lock()
		c.broken["a"] = false
		c.mu.Unlock()
		c.expect(3*time.Minute, "a", "apple has the warning health_failing")
	})
}

// TestOtherMachinesChangeNothingForCustomer plays a history twice, with and without the machines of another customer. Even the
// times of the messages must be the same.
func TestOtherMachinesChangeNothingForCustomer(t *testing.T) { // R65
	type step struct {
		device   int
		problems problem
		wait     time.Duration
	}
	steps := rapid.Custom(func(r *rapid.T) step {
		return step{
			device:   rapid.IntRange(0, 11).Draw(r, "device"),
			problems: rapid.SampledFrom([]problem{0, absent, absent, blocked, unhealthy}).Draw(r, "problems"),
			wait:     rapid.SampledFrom([]time.Duration{0, 0, 20 * time.Second, 4 * time.Minute}).Draw(r, "wait"),
		}
	})

	play := func(history []step, withOthers bool) (messages []string) {
		synctest.Test(t, func(t *testing.T) {
			c := newCustomers(t)
			stop := c.serve("b")
			time.Sleep(time.Second) // no change coincides with a round
			for _, s := range history {
				if customer := []string{"b", "a"}[s.device%2]; customer == "b" || withOthers {
					c.put(fmt.Sprint(s.device), fmt.Sprint(customer, s.device), customer, s.problems)
				}
				time.Sleep(s.wait)
			}
			time.Sleep(10 * time.Minute)
			stop()

			for _, doc := range c.received["b"] {
				text, _ := json.Marshal(doc)
				messages = append(messages, string(text))
			}
		})
		slices.Sort(messages) // those of one round have no fixed order
		return messages
	}

	for seed := range 10 {
		history := rapid.SliceOfN(steps, 40, 60).Example(seed)
		alone, among := play(history, false), play(history, true)
		if len(alone) == 0 || !slices.Equal(alone, among) {
			t.Errorf("history %d: alone, b gets\n%s\nbut among others\n%s", seed, strings.Join(alone, "\n"), strings.Join(among, "\n"))
		}
	}
}

func TestMainDestinationIsToldBothNames(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.names = map[string]string{"web": "kiosk"} })
		p.set("web", absent)
		p.expect(time.Minute, "kiosk is absent")

		p.locked(func() { p.names["web"] = "spare" })
		p.set("web", 0)
		p.expect(time.Hour, "kiosk has returned (now named spare)")
	})
}

func TestSlowSearchesOnlyDelayAlerts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(t)
		c.searchDelay = sendBudget / 2
		defer c.serve("a")()

		c.put("1", "apple", "a", unhealthy)
		c.expect(5*time.Minute, "a", "apple has the warning health_failing")
	})
}

func TestDestinationThatMissedNothingIsNotFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(t)
		c.broken["a"] = true
		defer c.serve("a")()

		c.put("1", "apple", "a", unhealthy)
		c.expect(3*time.Minute, "a")
		if c.latest.LastSendError() == "" {
			t.Fatal("got no error while an alert waits")
		}

		c.put("1", "apple", "a", 0)
		c.expect(10*time.Minute, "a")
		if got := c.latest.LastSendError(); got != "" {
			t.Errorf("got %q after the problem ended, want no error", got)
		}
	})
}
