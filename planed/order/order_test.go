package order

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

var (
	now   = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	mo    = machine.Requester{AuditActor: "person:mo", Person: "mo"}
	ola   = machine.Requester{AuditActor: "person:ola", Person: "ola"}
	admin = machine.Requester{AuditActor: "person:dana", Person: "dana", HasOwnerRole: true}
)

func example(number uint64) *Order {
	o := New(&wire.OrderSubmission{
		MachineID:   "m_a",
		ID:          "o" + string(rune('0'+number)),
		ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
		SealedOrder: make([]byte, 100),
	}, mo, "ola", now)
	o.SeqNumber = number
	return o
}

func report(t *testing.T, o *Order, r wire.OrderReport, want string) {
	t.Helper()
	if o.ApplyReport(&r, now); o.State != want {
		t.Errorf("after the report %+v, the order is %s, want %s", r, o.State, want)
	}
}

func TestRepeatedReportChangesNothing(t *testing.T) { // R38
	o, exit := example(1), 3
	o.MarkClaimed(now)
	for _, r := range []wire.OrderReport{{State: wire.OrderRunning}, {State: wire.OrderDone, ExitCode: &exit}} {
		if changed, _ := o.ApplyReport(&r, now); !changed {
			t.Errorf("the report %s changes nothing", r.State)
		}
		if changed, events := o.ApplyReport(&r, now); changed || len(events) > 0 {
			t.Errorf("the repeated report %s changes something", r.State)
		}
	}

	report(t, o, wire.OrderReport{State: wire.OrderRunning}, wire.OrderDone)
	report(t, o, wire.OrderReport{State: wire.OrderRefused, Code: "expired"}, wire.OrderDone)
	if o.Exit == nil || *o.Exit != 3 {
		t.Errorf("got Exit %v, want anything but nil and *o.Exit = 3", o.Exit)
	}
}

// The machine gives an order back, claims it again and starts it. Then the report that gave it back
// arrives a second time.
func TestLateReportDoesNotGiveOrderBack(t *testing.T) { // R38
	o := example(1)
	o.MarkClaimed(now)
	back := wire.OrderReport{State: wire.OrderWaiting, ClaimNumber: o.TotalClaims, Code: "disk_floor"}
	report(t, o, back, wire.OrderWaiting)
	o.MarkClaimed(now)
	report(t, o, back, wire.OrderClaimed)
	report(t, o, wire.OrderReport{State: wire.OrderRunning}, wire.OrderRunning)
	report(t, o, wire.OrderReport{State: wire.OrderWaiting, Code: "disk_floor"}, wire.OrderRunning)
}

func TestMachineKnowsBetterHowClaimedOrderEnded(t *testing.T) { // R38
	exit := 0
	done := wire.OrderReport{State: wire.OrderDone, ExitCode: &exit}
	o := example(1)
	o.MarkClaimed(now)
	o.EndAsCancelled(wire.OrderPersonLocked, "plane", now)
	report(t, o, done, wire.OrderDone)

	o = example(1)
	o.MarkClaimed(now)
	o.EndWithoutReport(wire.OrderPlaneRestored, "plane", now)
	report(t, o, wire.OrderReport{State: wire.OrderRunning}, wire.OrderRunning)
	o = example(1)
	o.EndWithoutReport(wire.OrderPersonLocked, "plane", now)
	report(t, o, done, wire.OrderCancelled) // the plane never handed out this order, so it ignores the report
}

// A machine that has lost its journal cannot decrypt the orders that it started earlier, so it refuses them. The
// plane must record such an order as interrupted, not as refused.
func TestStartedOrderIsNotRefused(t *testing.T) { // R38
	o := example(1)
	o.MarkClaimed(now)
	report(t, o, wire.OrderReport{State: wire.OrderRunning}, wire.OrderRunning)
	report(t, o, wire.OrderReport{State: wire.OrderRefused, Code: wire.OrderUnreadable}, wire.OrderInterrupted)
}

func TestOnlyWaitingOrderCanBeCancelled(t *testing.T) {
	cancel := func(change func(*Order), silent bool) error {
		o := example(1)
		change(o)
		_, err := o.Cancel(mo, "", silent, now)
		return err
	}

	claim := func(o *Order) { o.MarkClaimed(now) }
	run := func(o *Order) { claim(o); o.ApplyReport(&wire.OrderReport{State: wire.OrderRunning}, now) }
	expire := func(o *Order) { o.ExpiresAt = now }
	for name, c := range map[string]struct{ got, want error }{
		"waiting":            {cancel(func(*Order) {}, false), nil},
		"claimed":            {cancel(claim, false), ErrStarted},
		"claimed and silent": {cancel(claim, true), nil},
		"running and silent": {cancel(run, true), ErrStarted},
		"expired":            {cancel(expire, false), ErrEnded},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
}

func TestOnlySubmitterAndOwnersSeeOrder(t *testing.T) {
	o := example(1) // mo submitted it for a machine of ola
	for by, want := range map[string]bool{"mo": true, "ola": true, "eve": false, "": false} {
		if got := o.VisibleTo(machine.Requester{Person: by}); got != want {
			t.Errorf("%q: Sees: got %v, want %v", by, got, want)
		}
	}
	if !o.VisibleTo(admin) {
		t.Error("an owner of the plane does not see the order")
	}
}

// queue returns one entry for each string. A string such as "claimed a" or "alone" contains flags, and optionally a
// letter that names the order's workspace.
func queue(words ...string) (all []QueueEntry) {
	for i, w := range words {
		e := QueueEntry{OrderNumber: uint64(i), ID: w, Submitter: "mo", ExpiresAt: now.Add(time.Hour)}
		for f := range strings.FieldsSeq(w) {
			switch f {
			case "claimed", "lost":
				e.Claimed = true
			case "alone":
				e.RunsAlone = true
			case "back":
				e.RetryAt = now.Add(time.Second)
			case "expired":
				e.ExpiresAt = now
			case "plain":
			default:
				e.WorkspaceDigest = Digest{f[0]}
			}
		}

		all = append(all, e)
	}

	return all
}

func TestNextOrder(t *testing.T) { // R38
	for _, c := range []struct {
		queue string // separated by commas
		idle  bool
		want  int
	}{
		{"plain,plain", true, 0},
		{"claimed,plain", false, 1},
		{"plain,lost", false, 1},          // the machine gets the order again, because the answer was lost
		{"claimed a,a,c", false, 2},       // orders of one workspace run one after another
		{"b,plain", false, 1},             // the workspace b is in use
		{"alone,plain", false, 1},         // an order that must run alone waits for an idle machine
		{"alone,plain", true, 0},          //
		{"claimed alone,plain", true, -1}, // nothing starts while an order runs alone
		{"alone a,a,plain", false, 2},     // no order overtakes another one of its workspace
		{"back a,a,plain", true, 2},       // others start while an order waits to be tried again
		{"expired,plain", true, 1},
		{"back", true, -1},
	} {
		q := queue(strings.Split(c.queue, ",")...)
		claim := Claim{MachineIdle: c.idle, BusyWorkspaces: []Digest{{'b'}}}
		for _, e := range q {
			if strings.HasPrefix(e.ID, "claimed") {
				claim.HeldOrderIDs = append(claim.HeldOrderIDs, e.ID)
			}
		}
		if got := NextToDeliver(q, claim, now); got != c.want {
			t.Errorf("%s, idle %v: %d, want %d", c.queue, c.idle, got, c.want)
		}
	}
}

func TestCheckInAnnouncesOrdersThatCanStart(t *testing.T) {
	for words, want := range map[string]bool{
		"plain":         true,
		"alone":         true,
		"back":          true,
		"claimed":       false,
		"claimed a,a":   false,
		"claimed,alone": false,
		"claimed,plain": true,
	} {
		if got := MayHaveOrderToAnnounce(queue(strings.Split(words, ",")...)); got != want {
			t.Errorf("%s: MayHaveOrderToAnnounce: got %v, want %v", words, got, want)
		}
	}

	if wait := NextPollDelay(queue("back", "plain"), now); wait != time.Second {
		t.Errorf("NextPollDelay: got %v, want time.Second", wait)
	}
}

func TestOrderReplacesOnlyWhatSubmitterMayCancel(t *testing.T) {
	key := strings.Repeat("ab", 32)
	for _, c := range []struct {
		by   machine.Requester
		want []uint64
	}{{mo, []uint64{1}}, {ola, []uint64{1, 2}}, {admin, []uint64{1, 2}}} { // the machine belongs to ola
		first, second, claimed, other := example(1), example(2), example(3), example(4)
		first.ReplacesKeyDigest, second.ReplacesKeyDigest, claimed.ReplacesKeyDigest, other.ReplacesKeyDigest = key, key, key, strings.Repeat("cd", 32)
		second.Submitter = "eve"
		claimed.MarkClaimed(now)
		o := example(5)
		o.Submitter, o.ReplacesKeyDigest = c.by.Person, key
		replaced, err := CheckLimitsAndReplaced([]QueueEntry{first.QueueEntry(), second.QueueEntry(), claimed.QueueEntry(), other.QueueEntry()}, o, c.by, Usage{})

		var got []uint64
		for _, e := range replaced {
			got = append(got, e.OrderNumber)
		}
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s replaces %v, want %v (%v)", c.by.Person, got, c.want, err)
		}
	}
}

func TestLimitsOfUnfinishedOrders(t *testing.T) {
	many := func(n int, submitter string, size int64) []QueueEntry {
		return slices.Repeat([]QueueEntry{{Submitter: submitter, Size: size}}, n)
	}

	for _, c := range []struct {
		name  string
		queue []QueueEntry
		held  Usage
		words string // "": the order is accepted
	}{
		{"own", many(maxPairOrders-1, "mo", 1), Usage{}, ""},
		{"too many own", many(maxPairOrders, "mo", 1), Usage{}, "256 unfinished orders of mo for this machine (limit 256)"},
		{"many of others", many(maxPairOrders, "eve", 1), Usage{}, ""},
		{"too many", many(maxMachineOrders, "eve", 1), Usage{}, "2048 unfinished orders for this machine"},
		{"too large", many(1, "mo", maxPairBytes), Usage{}, "of mo for this machine would need 32.0 MiB (limit 32 MiB)"},
		{"machine full", many(1, "eve", maxMachineBytes), Usage{}, "for this machine would need"},
		{"submitter full", nil, Usage{SubmitterBytes: maxSubmitterBytes}, "of mo would need"},
		{"plane full", nil, Usage{PlaneBytes: maxPlaneBytes}, "at this plane would need"},
	} {
		_, err := CheckLimitsAndReplaced(c.queue, example(1), mo, c.held)
		var full *QueueFullError
		if c.words == "" && err != nil || c.words != "" && (!errors.As(err, &full) || !strings.Contains(err.Error(), c.words)) {
			t.Errorf("%s: submitting an order: got %v, want a limit error only where this case expects one", c.name, err)
		}
	}
}

func FuzzEntry(f *testing.F) {
	o := example(1)
	o.WorkspaceDigest, o.ReplacesKeyDigest, o.RetryAt = strings.Repeat("ab", 32), strings.Repeat("cd", 32), now
	o.MarkClaimed(now)

	b, err := o.QueueEntry().MarshalBinary()
	if err != nil {
		f.Fatal(err)
	}

	f.Add(b)
	f.Add(b[:fixedBytes])
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again QueueEntry
		if e.UnmarshalBinary(b) != nil {
			return
		}
		out, err := e.MarshalBinary()
		if err := errors.Join(err, again.UnmarshalBinary(out)); err != nil || cmp.Diff(e, again) != "" {
			t.Errorf("the entry changes when it is written again: %v\n%s", err, cmp.Diff(e, again))
		}
	})
}

func TestRelayNeverFails(t *testing.T) { // R50
	for _, relay := range []bool{false, true} {
		o := example(1)
		o.Extra.OpensRelay = relay
		o.MarkClaimed(now)
		report(t, o, wire.OrderReport{State: wire.OrderDone, ExitCode: new(wire.ExitRelayStopped)}, wire.OrderDone)
		shown := wire.OrderRecord{State: o.State, Exit: o.Exit, IsRelay: relay}
		if o.Failed(now) == relay || shown.Failed() == relay {
			t.Errorf("with meeting=%v, the plane says failed=%v, and a client %v", relay, o.Failed(now), shown.Failed())
		}
	}
}
