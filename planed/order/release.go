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
	// MaxReleases is how many releases a plane remembers. Release.EvictsBefore decides which it forgets first.
	MaxReleases = 256
	// goodVersionsPerRing is how many good versions the plane remembers for each ring. It needs several, because the latest can
	// still fail.
	goodVersionsPerRing = 4
	// maxGoodVersions limits the good versions of all rings of a release.
	maxGoodVersions = 64
)

// SubmitterRank says whose orders the submitter of a release order may cancel. A later version displaces the waiting orders of
// earlier ones, but the plane cannot verify the version that a submitter claims. So an order displaces only those that
// its submitter could have cancelled anyway.
type SubmitterRank int

// Values of SubmitterRank.
const (
	RankOther   SubmitterRank = iota // only the submitter's own
	RankOwner                        // all orders of this machine
	RankManager                      // all orders of the plane
)

// RankOf returns the rank of a user's order for a version.
func RankOf(by machine.Requester, o *Order) SubmitterRank {
	switch {
	case managesRelease(by, o.Extra.Release) && by.Publishes.CoversMachine(o.Machine):
		return RankManager
	case by.HasOwnerRights(o.Owner):
		return RankOwner
	}
	return RankOther
}

// managesRelease reports whether a user's version may displace everyone else's orders for that release. A limited user
// qualifies only for the releases that they may publish, and never for a removal.
func managesRelease(by machine.Requester, mark *wire.ReleaseMark) bool {
	return by.ManagesAll() || (!mark.IsRemoval() && slices.Contains(by.Publishes.Releases, mark.Name))
}

// Release is what the plane remembers of a release, also after its batches are gone. Stores keep it in this JSON format.
type Release struct {
	// Since is the first version number that the plane saw after the release was last removed. A machine installs
	// releases in the order of these numbers, the oldest first.
	Since  int64             `json:"since"`
	Batch  uint64            `json:"batch"`          // the number of the first batch that published Latest
	Latest wire.BatchAbout   `json:"latest"`         // has the highest mark
	Good   []wire.BatchAbout `json:"good,omitempty"` // the latest first
	// Promoting is the number of the batch of the last promotion, or 0.
	Promoting uint64 `json:"promoting,omitempty"`
	// Managed means that a batch with Batch.Managed has published this release. From then on, only such batches change
	// this record, so that other users cannot falsify it.
	Managed bool `json:"managed,omitempty"`
	// Proven is the latest version that a machine has confirmed installing from an order with RankManager, or nil.
	Proven *wire.ReleaseMark `json:"proven,omitempty"`
}

// EvictsBefore reports whether the plane should forget r before "other" when it reaches MaxReleases. Unmanaged releases
// go first, then removed ones, then those that were updated longest ago.
func (r *Release) EvictsBefore(other *Release) bool {
	own, others := r.Latest.Release, other.Latest.Release
	switch {
	case r.Managed != other.Managed:
		return other.Managed
	case own.IsRemoval() != others.IsRemoval():
		return own.IsRemoval()
	}
	return own.Number < others.Number
}

// RecordBatch takes note of a new batch of the release.
func (r *Release) RecordBatch(b *Batch, about wire.BatchAbout) {
	mark, latest := about.Release, r.Latest.Release
	switch {
	case r.Managed && !b.Managed:
	case latest == nil, b.Managed && !r.Managed, latest.IsRemoval() && mark.Number > latest.Number:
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

// UpdateGood updates r.Good after a batch's version became good, or stopped being good.
func (r *Release) UpdateGood(b *Batch, about wire.BatchAbout, good bool) {
	number := about.Release.Number
	lacksRight := r.Managed && !b.Managed
	provesNothing := about.RepeatsVersion() || (!good && about.IsCatchUp)
	if lacksRight || number < r.Since || provesNothing {
		return
	}

	r.Good = slices.DeleteFunc(r.Good, func(a wire.BatchAbout) bool {
		return a.Release.Number == number && (a.PromotionNumber() == b.Promotion || (!good && b.Promotion == 0))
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
		return inRing > goodVersionsPerRing
	})
	r.Good = r.Good[:min(len(r.Good), maxGoodVersions)]
}

// Promotions returns wire.ReleaseReport.GoodPromotions.
func Promotions(releases []Release) (marks []wire.ReleaseMark) {
	for _, r := range releases {
		for _, about := range r.Good {
			if r.Managed && about.PromotionNumber() != 0 {
				marks = append(marks, wire.ReleaseMark{Name: about.Release.Name, Version: about.Release.Version, Number: about.PromotionNumber()})
			}
		}
	}
	return marks
}

// HighestMarks returns the latest known version of each release, for wire.ReleaseReport.Latest. It counts versions that
// a machine has confirmed, and those in unfinished orders with RankManager. No machine confirms a version that a
// submitter made up, so it disappears once its orders end.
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
		if o.Extra.Rank == RankManager && !wire.IsEndedOrderState(o.StateAt(now)) {
			note(o.Extra.Release)
		}
	}

	marks := []wire.ReleaseMark{}
	for _, name := range slices.Sorted(maps.Keys(highest)) {
		marks = append(marks, highest[name])
	}

	return marks
}

// ViewMissingVersionOrders returns the machine's orders for versions that it does not have yet, for wire.ReleaseMachine.Orders.
func ViewMissingVersionOrders(orders []*Order, m *wire.Machine, now, opened time.Time) (lacked []wire.OrderRecord) {
	for _, o := range orders {
		if mark := o.Extra.Release; mark.Number > m.Release(mark.Name).Number {
			lacked = append(lacked, o.viewWithBasis(m, now, opened))
		}
	}
	return lacked
}

// ViewReinstallOrders returns the machine's orders that reinstall its current version, for wire.ReleaseMachine.RepeatInstallOrders.
func ViewReinstallOrders(orders []*Order, m *wire.Machine, now, opened time.Time) (repeats []wire.OrderRecord) {
	for _, o := range orders {
		if mark := o.Extra.Release; o.Extra.Repeats && mark.Number == m.Release(mark.Name).Number {
			repeats = append(repeats, o.viewWithBasis(m, now, opened))
		}
	}
	return repeats
}

func (o *Order) viewWithBasis(m *wire.Machine, now, opened time.Time) wire.OrderRecord {
	v := o.View(m, m.Name, now, opened)
	v.ReleaseBasis = o.Extra.Basis
	return v
}

// HasBasis reports whether the order is waiting and must be compared with its machine's name and labels.
func (e *QueueEntry) HasBasis() bool {
	return !e.Claimed && e.Extra.Release != nil && e.Extra.Basis != nil
}

// ConflictsWith reports whether an order with HasBasis was signed for a name or labels that its machine no longer has.
func (e *QueueEntry) ConflictsWith(m *machine.Row) bool {
	t := &e.Extra
	pending := releasestate.PendingOrder{Version: *t.Release, SigningBasis: t.Basis, Window: t.Window.Daily, IsReapply: t.Repeats, MatchedSelector: t.Selector}
	return pending.ConflictsWithMachine(m.Name, m.Labels)
}

// RespectsHealthHold reports whether the order must wait if its version's health check fails on every machine that has it.
func (e *QueueEntry) RespectsHealthHold() bool {
	return e.isRoutine() && !e.Extra.Basis.InheritedVersion
}

// isRoutine reports whether a waiting order changes its machine's version, and is not urgent. An order without a basis does
// not count, because it may be a rollback.
func (e *QueueEntry) isRoutine() bool {
	t := &e.Extra
	spreadsVersion := t.Release != nil && !t.Release.IsRemoval() && !t.Repeats
	return !e.Claimed && spreadsVersion && t.Basis != nil && !t.Basis.Urgent
}

// VersionEstimate is the plane's own estimate of whether a batch's version is good. Workstations do not rely on it: they decide
// from signed results.
type VersionEstimate int

// Values of VersionEstimate.
const (
	VersionUnproven VersionEstimate = iota
	VersionOnTrial                  // canaries are with their machines
	VersionGood
)

// VersionEstimate returns the estimate for a batch that the store has reviewed.
func (b *Batch) VersionEstimate() VersionEstimate {
	switch {
	case b.Release == nil, b.Closed != "":
		return VersionUnproven
	case b.CatchesUp, b.Worked && !b.awaitsCanaries():
		return VersionGood
	case len(b.ClaimedOrders)+len(b.Holds) > 0:
		return VersionOnTrial
	}
	return VersionUnproven
}

// RevokesVersion reports whether the batch published a version that succeeded somewhere, and so may have counted as good, but
// has since failed or been cancelled.
func (b *Batch) RevokesVersion() bool {
	return b.Release != nil && !b.CatchesUp && b.Worked && b.Closed != ""
}

// MustCloseWith reports whether b must be closed along with "closed", a batch for which RevokesVersion is true. It must if it is
// still delivering the same version, as a catch-up or a promotion, and the submitter of "closed" may cancel it.
func (b *Batch) MustCloseWith(closed *Batch) bool {
	mayCancel := closed.Managed || (!b.Managed && b.Submitter == closed.Submitter)
	follows := (b.CatchesUp && b.Promotion == closed.Promotion) || (b.Promotion != 0 && closed.Promotion == 0)
	return follows && *b.Release == *closed.Release && b.Open > 0 && mayCancel
}

// isSuperseded reports whether the order is held because the machine also has an order for a later version.
func (e *QueueEntry) isSuperseded() bool { return e.HoldReason == wire.OrderWaitsLaterRelease }

// ApplyReleaseRules applies the rules for releases to a machine's queue. The store must already have set the entries' fields from
// their batches.
//
// A waiting order is held behind an order for a later version of the same release, if that order's SubmitterRank allows it. Of
// the held orders, the latest good one stays queued in case the later version fails, and so does a later one whose
// canaries are running. The others are marked Replaced, and a removal replaces them all. An order that reinstalls the
// machine's current version is a repair, so it does not wait for the window or start time of later versions.
//
// Orders for different releases are then sorted by Extra.ReleaseSince. None passes an ordinary order, because a user
// may rely on that sequence. An order with RankOther changes places only with its submitter's other orders.
func ApplyReleaseRules(queue []QueueEntry, now time.Time) {
	byName := map[string][]*QueueEntry{}
	for i := range queue {
		e := &queue[i]
		if r := e.Extra.Release; r != nil && !e.Expired(now) && (e.Claimed || !e.BatchClosed) {
			byName[r.Name] = append(byName[r.Name], e)
		}
	}

	for _, versions := range byName {
		supersede(versions, now)
	}

	if len(byName) > 1 {
		sortByReleaseAge(queue)
	}
	orderFirstInstalls(queue, now)
}

// orderFirstInstalls makes a new machine install its releases oldest first, even if one is delayed. If the first
// installation of an older release is waiting, for example for its window, those of newer releases wait too
// (AwaitsEarlierRelease). Meanwhile they do not block other orders.
func orderFirstInstalls(queue []QueueEntry, now time.Time) {
	var delayed []*QueueEntry
	for i := range queue {
		e := &queue[i]
		isDelayed := e.Unhealthy || e.BasisConflicts || e.isBeforeStartTime(now)
		canStillRun := !e.Expired(now) && !e.BatchClosed && !e.isSuperseded()
		if e.isFirstInstall() && isDelayed && canStillRun {
			delayed = append(delayed, e)
		}
	}

	for i := range queue {
		e := &queue[i]
		e.AwaitsEarlierRelease = e.isFirstInstall() && slices.ContainsFunc(delayed, func(other *QueueEntry) bool {
			isEarlier := other.Extra.Release.Name != e.Extra.Release.Name && other.Extra.ReleaseSince < e.Extra.ReleaseSince
			mustWait := e.isRoutine() || other.BasisConflicts || other.isBeforeStartTime(now)
			return isEarlier && canSwap(other, e) && mustWait
		})
	}
}

// isFirstInstall reports whether the order is waiting, and is for a release that its machine did not have at submission.
func (e *QueueEntry) isFirstInstall() bool {
	return !e.Claimed && e.Extra.Release != nil && !e.Extra.Release.IsRemoval() && !e.Extra.HadRelease
}

// supersede takes a machine's orders for one release, and holds or replaces those for which there is a later version.
// See ApplyReleaseRules.
func supersede(orders []*QueueEntry, now time.Time) {
	slices.SortFunc(orders, func(a, b *QueueEntry) int {
		return cmp.Or(cmp.Compare(b.Extra.Release.Number, a.Extra.Release.Number), cmp.Compare(b.Number, a.Number))
	})
	var ranked laterOrders // those that count against everybody's orders

	own := map[string]laterOrders{}
	for _, e := range orders {
		mark, mine := e.Extra.Release, own[e.Submitter]
		repairsFirst := e.Extra.Repeats && !e.isNotYetEligible(now) && mark.Number >= max(ranked.highestDueVersion, mine.highestDueVersion)
		if !e.Claimed && !repairsFirst && mark.Number < max(ranked.highestVersion, mine.highestVersion) {
			e.HoldReason = wire.OrderWaitsLaterRelease
			e.Replaced = ranked.hasFallbackOrRemoval || mine.hasFallbackOrRemoval || (e.VersionEstimate == VersionUnproven && !mark.IsRemoval())
		}
		if e.Extra.Rank == RankOther {
			own[e.Submitter] = mine.add(e, now)
		} else {
			ranked = ranked.add(e, now)
		}
	}
}

// laterOrders summarizes the orders that supersede has already visited, which are those for later versions.
type laterOrders struct {
	highestVersion       int64 // their highest number
	highestDueVersion    int64 // the highest number of those whose time has come, and that wait for no other
	hasFallbackOrRemoval bool  // one of them is the fallback, or a removal
}

func (l laterOrders) add(e *QueueEntry, now time.Time) laterOrders {
	mark := e.Extra.Release
	if !e.isNotYetEligible(now) && !e.isSuperseded() {
		l.highestDueVersion = max(l.highestDueVersion, mark.Number)
	}
	return laterOrders{max(l.highestVersion, mark.Number), l.highestDueVersion, l.hasFallbackOrRemoval || mark.IsRemoval() || (e.isSuperseded() && e.VersionEstimate == VersionGood)}
}

// sortByReleaseAge sorts each group of consecutive waiting release orders, so that older releases come first.
func sortByReleaseAge(queue []QueueEntry) {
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

		slices.SortStableFunc(run, func(a, b QueueEntry) int { return cmp.Compare(a.Extra.ReleaseSince, b.Extra.ReleaseSince) })
		for i := range run {
			run[i].QueuePosition = turns[i]
		}
	}
}

func canSwap(a, b *QueueEntry) bool {
	switch {
	case a.Claimed, b.Claimed, a.Extra.Release == nil, b.Extra.Release == nil:
		return false
	case a.Extra.Rank == RankOther || b.Extra.Rank == RankOther:
		return a.Extra.Rank == b.Extra.Rank && a.Submitter == b.Submitter
	}
	return true
}

// ConfirmedBy reports whether the releases that a machine reported with o's result confirm the version that o's
// submitter claimed. Unlike the plane, the machine reads the version from the signed order.
func (o *Order) ConfirmedBy(reported []wire.MachineRelease) bool {
	mark := *o.Extra.Release
	i := slices.IndexFunc(reported, func(r wire.MachineRelease) bool { return r.Name == mark.Name })
	if mark.IsRemoval() {
		return o.Extra.HadRelease && reported != nil && i < 0
	}
	return i >= 0 && reported[i].ReleaseMark == mark
}

// Outdates reports whether o's success makes a waiting order unnecessary, because that order is for an earlier version
// of the same release.
func (o *Order) Outdates(e QueueEntry) bool {
	own, other := o.Extra.Release, e.Extra.Release
	return !e.Claimed && other != nil && other.Name == own.Name && other.Number < own.Number
}
