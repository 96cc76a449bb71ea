package order

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// MaxReleases is how many releases a plane remembers. The one that changed longest ago makes room, a removed one first.
	MaxReleases = 256
	// keptGood is how many good versions of a release it remembers, because the latest ones can still fail.
	keptGood = 4
)

// Release is what the plane remembers of a release, also after its batches are gone. Stores keep it in this JSON format.
type Release struct {
	// Since is the first number that the plane has seen since the release was last removed. Releases run in the sequence of these numbers.
	Since  int64             `json:"since"`
	Batch  uint64            `json:"batch"`          // the number of the batch that has brought Latest first
	Latest wire.BatchAbout   `json:"latest"`         // has the highest mark
	Good   []wire.BatchAbout `json:"good,omitempty"` // the latest first
}

// Hear takes note of a new batch of the release.
func (r *Release) Hear(batch uint64, about wire.BatchAbout) {
	mark, latest := about.Release, r.Latest.Release
	switch {
	case latest == nil, latest.Removes() && mark.Number > latest.Number:
		*r = Release{Since: mark.Number, Batch: batch, Latest: about}
	case mark.Number > latest.Number:
		r.Batch = batch
		r.Latest = about
	case mark.Number == latest.Number:
		r.Latest = about
	}
}

// Judge takes note that a batch of the release has become good, or has ceased to be.
func (r *Release) Judge(about wire.BatchAbout, good bool) {
	number := about.Release.Number
	if number < r.Since || !good && about.CatchesUp {
		return
	}
	r.Good = slices.DeleteFunc(r.Good, func(a wire.BatchAbout) bool { return a.Release.Number == number })
	if good {
		r.Good = append(r.Good, about)
		slices.SortFunc(r.Good, func(a, b wire.BatchAbout) int { return cmp.Compare(b.Release.Number, a.Release.Number) })
		r.Good = r.Good[:min(len(r.Good), keptGood)]
	}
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
	case len(b.Flight)+len(b.Holds) > 0:
		return OnTrial
	}
	return Unproven
}

// superseded reports whether the order waits for the end of a later version's order.
func (e *Entry) superseded() bool { return e.Gate == wire.OrderWaitsRelease }

// Arrange applies the rules of releases to a queue whose entries have what their batches say.
//
// A waiting order gives way to the order of a later version. Of those that do, the latest good one stays as a fallback,
// and so does a later one that is on trial. The others are Replaced, and a removal replaces all.
//
// The remaining orders of releases then line up by Terms.ReleaseSince. None passes an order that is no release, because a
// person may rely on that sequence.
func Arrange(queue []Entry, now time.Time) {
	byName := map[string][]*Entry{}
	for i := range queue {
		e := &queue[i]
		if r := e.Terms.Release; r != nil && !e.Expired(now) && (e.Claimed || !e.Closed) {
			byName[r.Name] = append(byName[r.Name], e)
		}
	}
	for _, versions := range byName {
		supersede(versions)
	}
	if len(byName) > 1 {
		lineUp(queue)
	}
}

// supersede handles the orders of one release.
func supersede(orders []*Entry) {
	slices.SortFunc(orders, func(a, b *Entry) int {
		return cmp.Or(cmp.Compare(b.Terms.Release.Number, a.Terms.Release.Number), cmp.Compare(b.Number, a.Number))
	})
	highest := orders[0].Terms.Release.Number
	needless := false // a later order is the fallback, or a removal
	for _, e := range orders {
		mark := e.Terms.Release
		if !e.Claimed && mark.Number < highest {
			e.Gate = wire.OrderWaitsRelease
			e.Replaced = needless || e.Merit == Unproven && !mark.Removes()
			needless = needless || e.Merit == Good
		}
		needless = needless || mark.Removes()
	}
}

// lineUp sorts each run of waiting orders of releases.
func lineUp(queue []Entry) {
	start := 0
	for end := range len(queue) + 1 {
		if end < len(queue) && !queue[end].Claimed && queue[end].Terms.Release != nil {
			continue
		}
		run := queue[start:end]
		var turns []uint64
		for i := range run {
			turns = append(turns, run[i].Number)
		}
		slices.SortStableFunc(run, func(a, b Entry) int { return cmp.Compare(a.Terms.ReleaseSince, b.Terms.ReleaseSince) })
		for i := range run {
			run[i].Turn = turns[i]
		}
		start = end + 1
	}
}

// Outdates reports whether the success of o has made a waiting order of its machine useless.
func (o *Order) Outdates(e Entry) bool {
	own, other := o.Terms.Release, e.Terms.Release
	return !e.Claimed && other != nil && other.Name == own.Name && other.Number < own.Number
}
