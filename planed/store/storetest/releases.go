package storetest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func version(name string, number int64) wire.ReleaseMark {
	return wire.ReleaseMark{Name: name, Version: fmt.Sprint("v", number), Number: number}
}

// publish submits a version for all machines, as a batch with an ID such as till2.
func (r *rollout) publish(mark wire.ReleaseMark, by machine.Requester) {
	r.Helper()
	r.handOut(fmt.Sprint(mark.Name, mark.Number), wire.BatchAbout{Release: &mark}, by, r.boxes...)
}

func (r *rollout) handOut(id string, about wire.BatchAbout, by machine.Requester, boxes ...*Box) {
	r.Helper()
	about.Kind, about.All = wire.KindRelease, true
	sub := &wire.BatchSubmission{BatchID: id, Pacing: r.pacing, Size: len(boxes), About: &about}
	for _, b := range boxes {
		o := orderFor(b, id)
		o.InTurn = true
		sub.Orders = append(sub.Orders, o)
	}
	if _, err := r.s.SubmitBatch(r.Context(), sub, by, r.now); err != nil {
		r.Fatal(err)
	}
}

// runs lets a machine claim an order and end it.
func (r *rollout) runs(b *Box, id string, exit int) {
	r.Helper()
	r.gets(b, id)
	r.exits(b, id, exit)
}

// installs is like runs, with a success for which the machine reports these versions.
func (r *rollout) installs(b *Box, id string, marks ...wire.ReleaseMark) {
	r.Helper()
	has := []wire.MachineRelease{}
	for _, mark := range marks {
		has = append(has, wire.MachineRelease{ReleaseMark: mark})
	}
	r.gets(b, id)
	r.report(b, id, &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: has})
}

// knows checks the marks that the depot of a team must have.
func (r *rollout) knows(want ...wire.ReleaseMark) {
	r.Helper()
	found := r.releases()
	if got := order.LatestKnownVersions(found.Releases, found.LatestOrders, r.now); !slices.Equal(got, want) {
		r.Errorf("the highest marks are %#v, want %#v", got, want)
	}
}

func (r *rollout) releases() store.Releases {
	r.Helper()
	found, err := r.s.Releases(r.Context(), Owner, r.now)
	if err != nil {
		r.Fatal(err)
	}
	return found
}

// lacks checks the orders that Releases lists for a machine, each as its ID and its state.
func (r *rollout) lacks(b *Box, want ...string) {
	r.Helper()
	var got []string
	for _, o := range r.releases().LatestOrders {
		if o.Machine == b.ID {
			got = append(got, o.ID+" "+o.State)
		}
	}
	if !slices.Equal(got, want) {
		r.Errorf("the listed orders are %q, want %q", got, want)
	}
}

func (r *rollout) wasReplaced(b *Box, id string) {
	r.Helper()
	if o := r.orders(store.OrderFilter{Machine: b.ID, ID: id}, Owner)[0]; o.State != wire.OrderCancelled || o.Code != wire.OrderReplaced {
		r.Errorf("the order %s is %s (%s)", id, o.State, o.Code)
	}
}

func sleeperRunsOnlyLatestVersion(t *testing.T, f Fixture) { // R51
	r := newRollout(t, f, 2, wire.Pacing{Canary: 1})
	ola := authorOf(t, r.s, join(t, r.s, "ola", wire.RoleOperator, "SHA256:o"))
	awake, asleep := r.boxes[0], r.boxes[1]
	for i, exit := range []int{0, 0, 1, 0} {
		r.publish(version("till", int64(i+1)), []machine.Requester{Owner, ola}[i%2])
		if id := fmt.Sprint("till", i+1); exit == 0 {
			r.installs(awake, id, version("till", int64(i+1)))
		} else {
			r.runs(awake, id, exit)
		}
	}

	f.Crash(t, r.s)
	r.s = f.Open(t)
	r.wasReplaced(asleep, "till1")
	r.waits(asleep, "till2", wire.OrderWaitsLaterRelease)
	r.lacks(awake)
	r.lacks(asleep, "till2 waiting", "till3 cancelled", "till4 waiting")
	r.gets(asleep, "till4")
	r.gets(asleep, "", "till4")

	has := []wire.MachineRelease{{ReleaseMark: version("till", 4)}}
	r.report(asleep, "till4", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: has})
	r.gets(asleep, "")
	r.wasReplaced(asleep, "till2")
	r.lacks(asleep)
	if got := row(t, r.s, asleep.ID).Reported.Releases; !slices.Equal(got, has) {
		t.Errorf("after the result, the machine has %v", got)
	}
}

func machineFallsBackToGoodVersion(t *testing.T, f Fixture) { // R51
	r := newRollout(t, f, 3, wire.Pacing{Canary: 1})
	canary, early, late := r.boxes[0], r.boxes[1], r.boxes[2]
	r.publish(version("till", 1), Owner) // no machine tries it
	r.publish(version("till", 2), Owner)
	r.wasReplaced(late, "till1")
	r.runs(canary, "till2", 0)
	r.publish(version("till", 3), Owner)
	r.gets(canary, "till3")
	r.gets(early, "")
	r.exits(canary, "till3", 1)
	r.runs(early, "till2", 0)

	r.publish(version("till", 4), Owner)
	if _, err := r.s.CancelOrder(t.Context(), late.ID, "till4", "", Owner, r.now); err != nil {
		t.Fatal(err)
	}
	r.gets(late, "till2")
	if till := r.releases().Releases[0]; till.LatestVersion.Release.Number != 4 || len(till.GoodVersions) != 1 || till.GoodVersions[0].Release.Number != 2 {
		t.Errorf("the release is %+v", till)
	}
}

func removalReplacesAllVersions(t *testing.T, f Fixture) {
	r := newRollout(t, f, 2, wire.Pacing{})
	r.publish(version("till", 1), Owner)
	r.runs(r.boxes[0], "till1", 0)
	r.publish(wire.ReleaseMark{Name: "till", Number: 2}, Owner)
	r.wasReplaced(r.boxes[1], "till1")
	r.gets(r.boxes[1], "till2")
}

func releasesRunInTheirFirstSequence(t *testing.T, f Fixture) {
	r := newRollout(t, f, 2, wire.Pacing{})
	awake, asleep := r.boxes[0], r.boxes[1]
	for _, mark := range []wire.ReleaseMark{version("os", 1), version("app", 2), version("os", 3)} {
		r.publish(mark, Owner)
		r.runs(awake, fmt.Sprint(mark.Name, mark.Number), 0)
	}
	r.waits(asleep, "app2", wire.OrderWaitsTurn)
	r.waits(asleep, "os3")
	r.installs(asleep, "os3", version("os", 3))
	r.runs(asleep, "app2", 0)
	r.gets(asleep, "")
}

func markOfStrangerActsOnNoOtherOrder(t *testing.T, f Fixture) { // R51
	r := newRollout(t, f, 1, wire.Pacing{})
	join(t, r.s, "mo", wire.RoleMember, "SHA256:m")
	box := r.boxes[0]
	r.publish(version("os", 1), Member)
	r.publish(wire.ReleaseMark{Name: "till", Number: 8}, Member)
	r.publish(version("till", 2), Owner)
	r.publish(version("till", 9), Member)
	r.publish(version("os", 7), Member)
	r.wasReplaced(box, "os1")
	r.knows(version("till", 2))
	r.lacks(box, "till2 waiting")
	if till := r.releases().Releases[1]; till.SinceVersion != 2 || *till.LatestVersion.Release != version("till", 2) {
		t.Errorf("the release is %+v", till)
	}

	r.gets(box, "till2")
}

func successOfFalseMarkOutdatesNothing(t *testing.T, f Fixture) { // R51
	r := newRollout(t, f, 1, wire.Pacing{})
	join(t, r.s, "mo", wire.RoleMember, "SHA256:m")
	box := r.boxes[0]
	r.publish(version("till", 9), Member)
	r.publish(wire.ReleaseMark{Name: "app", Number: 9}, Member)
	r.publish(version("till", 2), Owner)
	r.publish(version("app", 3), Owner)
	r.installs(box, "till9") // the signed texts have no mark
	r.installs(box, "app9")
	r.lacks(box, "app3 waiting", "till2 waiting")
}

func falseMarkEndsWithItsOrders(t *testing.T, f Fixture) { // R51
	r := newRollout(t, f, 2, wire.Pacing{})
	awake, asleep := r.boxes[0], r.boxes[1]
	good := version("till", 2)
	r.publish(good, Owner)
	r.installs(awake, "till2", good)
	r.publish(version("till", 9), Owner)
	r.installs(awake, "till9", good) // the signed text has no mark
	r.knows(version("till", 9))
	r.waits(asleep, "till2", wire.OrderWaitsLaterRelease)
	if _, err := r.s.CancelBatch(t.Context(), "dana", "till9", Owner, r.now); err != nil {
		t.Fatal(err)
	}
	r.knows(good)
	r.installs(asleep, "till2", good)

	removal := wire.ReleaseMark{Name: "till", Number: 3}
	r.publish(removal, Owner)
	r.installs(awake, "till3")
	r.installs(asleep, "till3")
	r.knows(removal)
}

// expirer is the hourly cleanup, which every store has from package kvstore.
type expirer interface {
	DeleteExpired(ctx context.Context, now time.Time)
}

func releaseOutlivesItsBatches(t *testing.T, f Fixture) {
	r := newRollout(t, f, 2, wire.Pacing{})
	mark := version("till", 1)
	r.publish(mark, Owner)
	r.runs(r.boxes[0], "till1", 0)
	if b, err := r.s.Batch(t.Context(), "dana", "till1", Owner, r.now); err != nil || b.About.Title() != "release till=v1" {
		t.Errorf("the batch is about %v: %v", b.About, err)
	}

	leaves := func(want int) {
		t.Helper()
		for range 2 { // first the waiting order expires, then its record goes
			r.now = r.now.Add(order.Retention + time.Hour)
			r.s.(expirer).DeleteExpired(t.Context(), r.now)
		}
		if left := r.orders(store.OrderFilter{}, Owner); len(left) != want {
			t.Errorf("%d orders are left, want %d", len(left), want)
		}
	}

	leaves(2) // the latest version keeps its results
	r.publish(wire.ReleaseMark{Name: "till", Number: 2}, Owner)
	leaves(0)
	if found := r.releases(); len(found.LatestOrders) > 0 ||
		!slices.ContainsFunc(found.Releases[0].GoodVersions, func(a wire.BatchAbout) bool { return *a.Release == mark }) {
		t.Errorf("the releases are %+v", found)
	}
}

func catchingUpEndsWithItsVersion(t *testing.T, f Fixture) { // R53
	r := newRollout(t, f, 4, wire.Pacing{MaxFailed: 1})
	join(t, r.s, "mo", wire.RoleMember, "SHA256:m")
	first, second, late, later := r.boxes[0], r.boxes[1], r.boxes[2], r.boxes[3]
	till, app := version("till", 1), version("app", 1)
	for _, mark := range []wire.ReleaseMark{till, app} {
		r.handOut(mark.Name, wire.BatchAbout{Release: &mark}, Owner, first, second)
		r.runs(first, mark.Name, 0)
		r.handOut(mark.Name+"-late", wire.BatchAbout{Release: &mark, IsCatchUp: true}, Owner, late)
	}
	cancel := func(submitter, id string, by machine.Requester) {
		t.Helper()
		if _, err := r.s.CancelBatch(t.Context(), submitter, id, by, r.now); err != nil {
			t.Fatal(err)
		}
	}

	// Neither a false mark nor another batch that catches up takes the version back.
	r.handOut("false", wire.BatchAbout{Release: &till}, Member, later, second)
	r.runs(later, "false", 0)
	cancel(Member.Person, "false", Member)
	r.handOut("till-later", wire.BatchAbout{Release: &till, IsCatchUp: true}, Owner, later)
	r.runs(later, "till-later", 1)
	r.lacks(late, "app-late waiting", "till-late waiting")

	r.runs(second, "till", 1)
	r.lacks(late, "app-late waiting", "till-late cancelled")
	cancel(Owner.Person, "app", Owner)
	r.gets(late, "")
}
