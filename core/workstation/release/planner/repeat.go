package planner

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release/history"
)

// Repetition is what fleet does if a user publishes the current version again, for example by rerunning a CI job.
type Repetition struct {
	*Delivery // for the machines that lack the version; there may be none
	// MachinesWithOpenOrders lists the machines that already have an open order in the version's batch. The command waits
	// for them too, or it would report success before they have run. It is empty if the missing orders form a batch of
	// their own, because a command can wait for only one batch.
	MachinesWithOpenOrders []*history.Machine
}

// canReuseRevision reports whether publishing v again can reuse its revision, instead of storing a new one. A version that is
// not good needs a new revision once the plane has forgotten its batch, because machines would refuse the same order
// IDs.
func canReuseRevision(r *history.Release, v *history.Revision) bool {
	if v == r.LatestVersionChange() {
		return v.State == history.Good || v.Batch != nil
	}
	lastOfRing := history.Find(r.VersionsAndPromotions(), func(other *history.Revision) bool {
		return bytes.Equal(other.ScopeDigest, v.ScopeDigest) && !other.IsAborted()
	})
	leadsItsRing := v.UsesRings && v == lastOfRing
	isInForce := v.State == history.Good && slices.Contains(r.VersionsInForce(), v)
	return leadsItsRing && isInForce && r.CheckNoLaterGap(v) == nil
}

// PlanRepetition returns the orders that are missing for a version that is published again. The draft must have the
// same content as "given", and canReuseRevision must be true.
func PlanRepetition(
	r *history.Release,
	given *history.Revision,
	draft Publication,
	work *history.Body,
	machines []*history.Machine,
	now time.Time,
) (Repetition, error) {
	v := *given
	// A job cannot decrypt the stored version. The job's command line has the same command and files, so use those
	// instead.
	isJob := errors.Is(v.UnreadableErr, history.ErrNoTeamKey)

	var err error
	if isJob {
		work.Work.Release, work.Work.EachName = new(v.Mark()), v.EachName
		v.OpenedBody = work
		err = r.CheckEntrySigners(&v)
	} else {
		err = r.CheckNotHeld(&v)
	}
	if err != nil {
		return Repetition{}, err
	}

	var repeat Repetition
	lacking := r.MachinesLacking(given, machines)
	if v.State == history.Good {
		repeat.Delivery = newCatchUpDelivery(&v, lacking, now)
	} else {
		repeat.Delivery = newDeliveryInBatch(&v, lacking, v.Batch, now)
	}

	repeat.ApplyTimingAndOptions(draft, work.Work)
	repeat.FilesFromCommandLine = isJob
	repeat.UsesJobsOwnFiles = isJob
	if len(UnfrozenOrNamed(r, lacking, draft.Machines)) == 0 || !repeat.IsCatchUp { // a command can wait for only one batch
		repeat.MachinesWithOpenOrders = history.Filter(machines, func(m *history.Machine) bool {
			return releasestate.IsOrderOpen(m.LatestOrderFor(&v)) && m.LatestOrderFor(&v).Batch == v.BatchID()
		})
	}

	return repeat, nil
}

// IgnoredWindowWarnings warns if --window has no effect on some machines, because their orders are already waiting with
// another window.
func (repeat Repetition) IgnoredWindowWarnings() []string {
	v := repeat.Version
	unchanged := history.Filter(repeat.MachinesWithOpenOrders, func(m *history.Machine) bool {
		o := m.LatestOrderFor(v)
		return o.ClaimedAt == nil && o.Window != v.OpenedBody.Work.Window
	})
	if !repeat.WindowChosen || len(unchanged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("warning: --window does not affect the waiting orders for %s; first run: fleet order cancel %s",
		phrase.JoinNamesTruncated(history.NamesOf(unchanged)), printable.ShellCommand(v.BatchSubmitter+":"+v.BatchID()))}
}
