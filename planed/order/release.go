package order

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

const (
	// MaxReleases is how many releases a plane remembers. See Release.YieldsBefore.
	MaxReleases = 256
	// keptGood is how many good versions of a ring it remembers, because the latest ones can still fail.
	keptGood = 4
	// maxGood limits the good versions of all rings of a release.
	maxGood = 64
)

// Rank says whose orders the submitter of an order may cancel. Nobody has verified the mark of an order, so it acts only on those.
type Rank int

// Values of Rank.
const (
	RankOther   Rank = iota // only the submitter's own
	RankOwner               // all orders of this machine
	RankManager             // all orders of the plane
)

// RankOf returns the rank of a person's order for a version.
func RankOf(by machine.By, o *Order) Rank {
	switch {
	case managesMark(by, o.Terms.Release) && by.Publishes.Reaches(o.Machine):
		return RankManager
	case by.Owns(o.Owner):
		return RankOwner
	}
	return RankOther
}

// managesMark reports whether a person's version replaces those of everybody else. A limited person removes no release.
func managesMark(by machine.By, mark *wire.ReleaseMark) bool {
	return by.ManagesAll() || (!mark.Removes() && slices.Contains(by.Publishes.Releases, mark.Name))
}

// Release is what the plane remembers of a release, also after its batches are gone. Stores keep it in this JSON format.
type Release struct {
	// Since is the first number that the plane has seen since the release was last removed. Releases run in the sequence of these numbers.
	Since  int64             `json:"since"`
	Batch  uint64            `json:"batch"`          // the number of the batch that has brought Latest first
	Latest wire.BatchAbout   `json:"latest"`         // has the highest mark
	Good   []wire.BatchAbout `json:"good,omitempty"` // the latest first
	// Promoting is the number of the batch of the last promotion, or 0.
	Promoting uint64 `json:"promoting,omitempty"`
	// Managed means that a batch with Batch.Managed has named the release. From then on, no other batch changes this record.
	Managed bool `json:"managed,omitempty"`
	// Proven is the highest mark that a machine has confirmed for an order with RankManager, or nil.
	Proven *wire.ReleaseMark `json:"proven,omitempty"`
}

// YieldsBefore reports whether the plane would rather forget r than other.
func (r *Release) YieldsBefore(other *Release) bool {
	own, others := r.Latest.Release, other.Latest.Release
	switch {
	case r.Managed != other.Managed:
		return other.Managed
	case own.Removes() != others.Removes():
		return own.Removes()
	}
	return own.Number < others.Number
}

// RecordBatch takes note of a new batch of the release.
func (r *Release) RecordBatch(b *Batch, about wire.BatchAbout) {
	mark, latest := about.Release, r.Latest.Release
	switch {
	case r.Managed && !b.Managed:
	case latest == nil, b.Managed && !r.Managed, latest.Removes() && mark.Number > latest.Number:
		*r = Release{Since: mark.Number, Batch: b.Number, Latest: about, Managed: b.Managed, Proven: r.Proven}
	case b.Promotion != 0 && !b.CatchesUp && mark.Number <= latest.Number:
		r.Promoting = b.Number
	case mark.Number > latest.Number:
		r.Batch = b.Number
		r.Latest = about
	case mark.Number == latest.Number && b.Promotion == 0:
		r.Latest = about
	}
}

// Judge takes note that a batch of the release has become good, or has ceased to be.
func (r *Release) Judge(b *Batch, about wire.BatchAbout, good bool) {
	number := about.Release.Number
	lacksRight := r.Managed && !b.Managed
	provesNothing := about.Repeats() || (!good && about.CatchesUp)
	if lacksRight || number < r.Since || provesNothing {
		return
	}
	r.Good = slices.DeleteFunc(r.Good, func(a wire.BatchAbout) bool {
		return a.Release.Number == number && (a.Promotion() == b.Promotion || (!good && b.Promotion == 0))
	})
	if !good {
		return
	}
	r.Good = append(r.Good, about)
	slices.SortStableFunc(r.Good, func(a, b wire.BatchAbout) int { return cmp.Compare(b.Release.Number, a.Release.Number) })
	inRing := 0
	r.Good = slices.DeleteFunc(r.Good, func(a wire.BatchAbout) bool {
		if about.Ring != nil && !a.SameScopes(&about) {
			return false
		}
		inRing++
		return inRing > keptGood
	})
	r.Good = r.Good[:min(len(r.Good), maxGood)]
}

// Promotions returns wire.ReleaseReport.Promotions.
func Promotions(releases []Release) (marks []wire.ReleaseMark) {
	for _, r := range releases {
		for _, about := range r.Good {
			if r.Managed && about.Promotion() != 0 {
				marks = append(marks, wire.ReleaseMark{Name: about.Release.Name, Version: about.Release.Version, Number: about.Promotion()})
			}
		}
	}
	return marks
}

// HighestMarks returns wire.ReleaseReport.Latest for the releases and the orders of versions that machines lack. A false
// mark is never proven, so it counts only until its orders have ended.
func HighestMarks(releases []Release, orders []*Order, now time.Time) []wire.ReleaseMark {
	highest := map[string]wire.ReleaseMark{}
	note := func(mark *wire.ReleaseMark) {
		if mark != nil && mark.Number > highest[mark.Name].Number {
			highest[mark.Name] = *mark
		}
	}
	for _, r := range releases {
		note(r.Proven)
	}
	for _, o := range orders {
		if o.Terms.Rank == RankManager && !wire.OrderEnded(o.StateAt(now)) {
			note(o.Terms.Release)
		}
	}
	marks := []wire.ReleaseMark{}
	for _, name := range slices.Sorted(maps.Keys(highest)) {
		marks = append(marks, highest[name])
	}
	return marks
}

// ViewLacked returns wire.ReleaseMachine.Orders: those of the machine's orders whose versions it does not have yet.
func ViewLacked(orders []*Order, m *wire.Machine, now, opened time.Time) (lacked []wire.OrderRecord) {
	for _, o := range orders {
		if mark := o.Terms.Release; mark.Number > m.Release(mark.Name).Number {
			lacked = append(lacked, o.viewWithBasis(m, now, opened))
		}
	}
	return lacked
}

// ViewRepeats returns wire.ReleaseMachine.Repeats.
func ViewRepeats(orders []*Order, m *wire.Machine, now, opened time.Time) (repeats []wire.OrderRecord) {
	for _, o := range orders {
		if mark := o.Terms.Release; o.Terms.Repeats && mark.Number == m.Release(mark.Name).Number {
			repeats = append(repeats, o.viewWithBasis(m, now, opened))
		}
	}
	return repeats
}

func (o *Order) viewWithBasis(m *wire.Machine, now, opened time.Time) wire.OrderRecord {
	v := o.View(m, m.Name, now, opened)
	v.Basis = o.Terms.Basis
	return v
}

// HasBasis reports whether the order is waiting and must be compared with its machine's name and labels.
func (e *Entry) HasBasis() bool { return !e.Claimed && e.Terms.Release != nil && e.Terms.Basis != nil }

// ConflictsWith reports whether an order with HasBasis was signed for a name or labels that its machine no longer has.
func (e *Entry) ConflictsWith(m *machine.Row) bool {
	t := &e.Terms
	pending := releasestate.Pending{Version: *t.Release, Basis: t.Basis, Window: t.Window.Daily, Repeats: t.Repeats, Selector: t.Selector}
	return pending.ConflictsWith(m.Name, m.Labels)
}

// HeedsHealth reports whether the order waits while its version is unhealthy everywhere.
func (e *Entry) HeedsHealth() bool { return e.isRoutine() && !e.Terms.Basis.Inherited }

// isRoutine reports whether a waiting order changes its machine's version, and is not urgent. An order without a basis does
// not count, because it may be a rollback.
func (e *Entry) isRoutine() bool {
	t := &e.Terms
	spreadsVersion := t.Release != nil && !t.Release.Removes() && !t.Repeats
	return !e.Claimed && spreadsVersion && t.Basis != nil && !t.Basis.Urgent
}

// Merit says whether the version of a batch is good, by the plane's records.
type Merit int

// Values of Merit.
const (
	Unproven Merit = iota
	OnTrial        // canaries are with their machines
	Good
)

// Merit returns the merit of a batch that the store has reviewed.
func (b *Batch) Merit() Merit {
	switch {
	case b.Release == nil, b.Closed != "":
		return Unproven
	case b.CatchesUp, b.Worked && !b.inCanaries():
		return Good
	case len(b.ClaimedOrders)+len(b.Holds) > 0:
		return OnTrial
	}
	return Unproven
}

// Revokes reports whether the batch has published a version that may have been good, and has been closed since.
func (b *Batch) Revokes() bool { return b.Release != nil && !b.CatchesUp && b.Worked && b.Closed != "" }

// FallsWith reports whether the batch still hands out the version that another one Revokes, whose submitter may cancel it.
func (b *Batch) FallsWith(closed *Batch) bool {
	mayCancel := closed.Managed || (!b.Managed && b.Submitter == closed.Submitter)
	follows := (b.CatchesUp && b.Promotion == closed.Promotion) || (b.Promotion != 0 && closed.Promotion == 0)
	return follows && *b.Release == *closed.Release && b.Open > 0 && mayCancel
}

// superseded reports whether the order waits for the end of a later version's order.
func (e *Entry) superseded() bool { return e.Gate == wire.OrderWaitsRelease }

// Arrange applies the rules of releases to a queue whose entries have what their batches say.
//
// A waiting order gives way to the order of a later version, if that one's Rank allows it. Of those that do, the latest good
// one stays as a fallback, and so does a later one that is on trial. The others are Replaced, and a removal replaces all.
// An order that repeats the machine's version is a repair, and does not wait for the window or the start of later orders.
//
// The remaining orders of releases then line up by Terms.ReleaseSince. None passes an order that is no release, because a
// person may rely on that sequence. An order with RankOther changes places only with those of its submitter.
func Arrange(queue []Entry, now time.Time) {
	byName := map[string][]*Entry{}
	for i := range queue {
		e := &queue[i]
		if r := e.Terms.Release; r != nil && !e.Expired(now) && (e.Claimed || !e.Closed) {
			byName[r.Name] = append(byName[r.Name], e)
		}
	}
	for _, versions := range byName {
		supersede(versions, now)
	}
	if len(byName) > 1 {
		lineUp(queue)
	}
	keepFirstSequence(queue, now)
}

// keepFirstSequence makes a machine's first installation of a release wait for the window or the start of the earlier
// releases that the machine lacks too. Like those, it holds up no other order meanwhile.
func keepFirstSequence(queue []Entry, now time.Time) {
	var delayed []*Entry
	for i := range queue {
		e := &queue[i]
		isDelayed := e.Unhealthy || e.Outdated || e.beforeItsTime(now)
		canStillRun := !e.Expired(now) && !e.Closed && !e.superseded()
		if e.installsFirst() && isDelayed && canStillRun {
			delayed = append(delayed, e)
		}
	}
	for i := range queue {
		e := &queue[i]
		e.AwaitsEarlier = e.installsFirst() && slices.ContainsFunc(delayed, func(other *Entry) bool {
			isEarlier := other.Terms.Release.Name != e.Terms.Release.Name && other.Terms.ReleaseSince < e.Terms.ReleaseSince
			mustWait := e.isRoutine() || other.Outdated || other.beforeItsTime(now)
			return isEarlier && canSwap(other, e) && mustWait
		})
	}
}

// installsFirst reports whether the order waits to give its machine the first version of a release.
func (e *Entry) installsFirst() bool {
	return !e.Claimed && e.Terms.Release != nil && !e.Terms.Release.Removes() && !e.Terms.HadRelease
}

// supersede handles the orders of one release.
func supersede(orders []*Entry, now time.Time) {
	slices.SortFunc(orders, func(a, b *Entry) int {
		return cmp.Or(cmp.Compare(b.Terms.Release.Number, a.Terms.Release.Number), cmp.Compare(b.Number, a.Number))
	})
	var ranked laterOrders // those that count against everybody's orders
	own := map[string]laterOrders{}
	for _, e := range orders {
		mark, mine := e.Terms.Release, own[e.Submitter]
		repairsFirst := e.Terms.Repeats && !e.early(now) && mark.Number >= max(ranked.due, mine.due)
		if !e.Claimed && !repairsFirst && mark.Number < max(ranked.highest, mine.highest) {
			e.Gate = wire.OrderWaitsRelease
			e.Replaced = ranked.suffice || mine.suffice || (e.Merit == Unproven && !mark.Removes())
		}
		if e.Terms.Rank == RankOther {
			own[e.Submitter] = mine.with(e, now)
		} else {
			ranked = ranked.with(e, now)
		}
	}
}

// laterOrders sums up orders of one release that come before another one in supersede.
type laterOrders struct {
	highest int64 // their highest number
	due     int64 // the highest number of those whose time has come, and that wait for no other
	suffice bool  // one of them is the fallback, or a removal
}

func (l laterOrders) with(e *Entry, now time.Time) laterOrders {
	mark := e.Terms.Release
	if !e.early(now) && !e.superseded() {
		l.due = max(l.due, mark.Number)
	}
	return laterOrders{max(l.highest, mark.Number), l.due, l.suffice || mark.Removes() || (e.superseded() && e.Merit == Good)}
}

// lineUp sorts each run of waiting orders of releases.
func lineUp(queue []Entry) {
	for len(queue) > 0 {
		end := 1
		for end < len(queue) && canSwap(&queue[0], &queue[end]) {
			end++
		}
		run := queue[:end]
		queue = queue[end:]
		var turns []uint64
		for i := range run {
			turns = append(turns, run[i].Number)
		}
		slices.SortStableFunc(run, func(a, b Entry) int { return cmp.Compare(a.Terms.ReleaseSince, b.Terms.ReleaseSince) })
		for i := range run {
			run[i].Turn = turns[i]
		}
	}
}

func canSwap(a, b *Entry) bool {
	switch {
	case a.Claimed, b.Claimed, a.Terms.Release == nil, b.Terms.Release == nil:
		return false
	case a.Terms.Rank == RankOther || b.Terms.Rank == RankOther:
		return a.Terms.Rank == b.Terms.Rank && a.Submitter == b.Submitter
	}
	return true
}

// ConfirmedBy reports whether the releases that came with the result of o show that its mark is true. The machine takes
// them from the signed text.
func (o *Order) ConfirmedBy(reported []wire.MachineRelease) bool {
	mark := *o.Terms.Release
	i := slices.IndexFunc(reported, func(r wire.MachineRelease) bool { return r.Name == mark.Name })
	if mark.Removes() {
		return o.Terms.HadRelease && reported != nil && i < 0
	}
	return i >= 0 && reported[i].ReleaseMark == mark
}

// Outdates reports whether the success of o has made a waiting order of its machine useless.
func (o *Order) Outdates(e Entry) bool {
	own, other := o.Terms.Release, e.Terms.Release
	return !e.Claimed && other != nil && other.Name == own.Name && other.Number < own.Number
}
