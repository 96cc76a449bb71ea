package storetest

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func runBatches(t *testing.T, fresh func(t *testing.T) Fixture) {
	for _, c := range []struct {
		name string
		f    func(*testing.T, Fixture)
	}{
		{"CanariesGoFirst", canariesGoFirst},
		{"FailureNeedsAttentionUntilResolved", failureNeedsAttentionUntilResolved},
		{"RelayIsNotListedAsFailed", relayIsNotListedAsFailed},
		{"LaterVersionResolvesFailure", laterVersionResolvesFailure},
		{"NextSuccessOfJobResolvesFailure", nextSuccessOfJobResolvesFailure},
		{"LaterUpdateResolvesFailure", laterUpdateResolvesFailure},
		{"FailedCanaryEndsBatchUntilRetry", failedCanaryEndsBatchUntilRetry},
		{"SilentMachinePausesBatch", silentMachinePausesBatch},
		{"RebootingMachineKeepsItsPlace", rebootingMachineKeepsItsSlot},
		{"MachineThatStaysDownPausesBatch", machineThatStaysDownPausesBatch},
		{"FailedMachineKeepsItsPlaceWhileItReboots", failedMachineKeepsItsSlotWhileItReboots},
		{"CancelledShutdownFreesPlace", cancelledShutdownFreesSlot},
		{"WithoutPacingOnlyRebootIsAwaited", withoutPacingOnlyRebootIsAwaited},
		{"StartedOrderIsNeverHandedOutAgain", startedOrderIsNeverHandedOutAgain},
		{"RepeatedBootCountShowsForgetfulDisk", repeatedBootCountShowsForgetfulDisk},
		{"MachinesSayWhatRanBeforeRestore", machinesSayWhatRanBeforeRestore},
		{"RollbackHoldsOlderOrders", rollbackHoldsOlderOrders},
		{"CanaryMustStillRun", canaryMustStillRun},
		{"UninstalledCanaryCounts", uninstalledCanaryCounts},
		{"DeletedCanaryFailsBatch", deletedCanaryFailsBatch},
		{"RetryExcusesMachineThatStaysDown", retryExcusesMachineThatStaysDown},
		{"PhaseOnlyAdvances", phaseOnlyAdvances},
		{"OrderWithPhasesKeepsItsPlaceForTenMinutes", orderWithPhasesKeepsItsSlotForTenMinutes},
		{"SoakIsRenewedAtMachinesOwnPace", soakIsRenewedAtMachinesOwnPace},
		{"UndoneOrderFailsBatch", undoneOrderFailsBatch},
		{"ParallelClaimsShareThePlaces", parallelClaimsShareTheSlots},
		{"RepeatedSubmissionChangesNothing", repeatedSubmissionChangesNothing},
		{"BatchIsCancelledAsFarAsCallerSeesIt", batchIsCancelledAsFarAsCallerSeesIt},
		{"OrdersRunInTurn", ordersRunInTurn},
		{"RepairPassesHeldOrders", repairPassesHeldOrders},
		{"StopTravelsUntilAcknowledged", stopTravelsUntilAcknowledged},
		{"InteractiveBatchInvitesLonger", interactiveBatchFastPollsLonger},
		{"SmallBatchInvitesMachine", smallBatchStartsFastPolling},
		{"MachineThatWaitsLongOnlyChecks", machineThatWaitsLongOnlyChecksIn},
		{"MachineIsAskedBeforeRunningOrderIsForgotten", machineIsAskedBeforeRunningOrderIsForgotten},
		{"CancelledOrderCausesOneClaim", cancelledOrderCausesOneClaim},
		{"OrderOutsideItsWindowIsOutOfTheWay", orderOutsideItsWindowIsOutOfTheWay},
		{"OrderForLaterIsAnnouncedInItsLastMinute", orderForLaterIsAnnouncedInItsLastMinute},
		{"BlockedMachineOnlyChecks", blockedMachineOnlyChecksIn},
		{"MachineWithOwnIntervalNeverPolls", machineWithOwnIntervalNeverPolls},
		{"OrdersEndWithTheirTokenOrKey", ordersEndWithTheirTokenOrKey},
		{"ColleagueAddsRoundOnOwnRights", colleagueAddsRoundOnOwnRights},
		{"StrangerCannotUseUpID", strangerCannotUseUpID},
		{"NewOwnerSeesRunningOrders", newOwnerSeesRunningOrders},
		{"NewPersonSeesNothingOfFormerOne", newPersonSeesNothingOfFormerOne},
		{"UnhealthyVersionStopsSpreading", unhealthyVersionStopsSpreading},
		{"HealthHoldOutlastsFixOfFailingMachine", healthHoldOutlastsFixOfFailingMachine},
		{"HealthHoldOutlastsRemovalOfFailingMachine", healthHoldOutlastsRemovalOfFailingMachine},
		{"ChangedMachineDoesNotGetOrder", changedMachineDoesNotGetOrder},
		{"SleeperRunsOnlyLatestVersion", sleeperRunsOnlyLatestVersion},
		{"MachineFallsBackToGoodVersion", machineFallsBackToGoodVersion},
		{"RemovalReplacesAllVersions", removalReplacesAllVersions},
		{"ReleasesRunInTheirFirstSequence", releasesRunInTheirFirstSequence},
		{"MarkOfStrangerActsOnNoOtherOrder", markOfStrangerActsOnNoOtherOrder},
		{"SuccessOfFalseMarkOutdatesNothing", successOfFalseMarkOutdatesNothing},
		{"FalseMarkEndsWithItsOrders", falseMarkEndsWithItsOrders},
		{"CatchingUpEndsWithItsVersion", catchingUpEndsWithItsVersion},
		{"ReleaseOutlivesItsBatches", releaseOutlivesItsBatches},
		{"PacingMatchesModel", pacingMatchesModel},
	} {
		t.Run(c.name, func(t *testing.T) { c.f(t, fresh(t)) })
	}
}

// rollout is a store with some machines of dana, who submits the batch "up" for them.
type rollout struct {
	*testing.T
	s      store.Store
	boxes  []*Box
	pacing wire.Pacing
	now    time.Time
}

func newRollout(t *testing.T, f Fixture, machines int, pacing wire.Pacing) *rollout {
	t.Helper()
	r := &rollout{T: t, s: f.Open(t), pacing: pacing, now: Base}
	t.Cleanup(func() { r.s.Close() })
	join(t, r.s, "dana", wire.RoleOwner, "SHA256:d")
	for range machines {
		r.boxes = append(r.boxes, newBox(t, r.s, Owner))
	}
	return r
}

// orderFor returns an order that expires after a day.
func orderFor(b *Box, id string) wire.OrderSubmission {
	return wire.OrderSubmission{MachineID: b.ID, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
		ExpiresAt: wire.Time{Time: Base.Add(24 * time.Hour)}, SealedOrder: []byte("sealed " + id)}
}

// roundID returns the ID of the orders of a round.
func roundID(round int) string {
	if round == 0 {
		return "up"
	}
	return fmt.Sprint("up.", round)
}

func (r *rollout) try(round int, boxes ...*Box) ([]store.OrderResult, error) {
	sub := &wire.BatchSubmission{BatchID: "up", Pacing: r.pacing, Size: len(r.boxes), RetryRound: round}
	for _, b := range boxes {
		sub.Orders = append(sub.Orders, orderFor(b, roundID(round)))
	}
	return r.s.SubmitBatch(r.Context(), sub, Owner, r.now)
}

func (r *rollout) submit(round int, boxes ...*Box) []store.OrderResult {
	r.Helper()
	results, err := r.try(round, boxes...)
	for _, result := range results {
		err = errors.Join(err, result.Err)
	}
	if err != nil {
		r.Fatal(err)
	}
	return results
}

// single submits one order as a batch of its own.
func (r *rollout) single(b *Box, id string, by machine.Requester, change func(*wire.OrderSubmission)) store.OrderResult {
	r.Helper()
	o := orderFor(b, id)
	if change != nil {
		change(&o)
	}
	results, err := r.s.SubmitBatch(r.Context(), &wire.BatchSubmission{BatchID: id, Size: 1, Orders: []wire.OrderSubmission{o}}, by, r.now)
	if err != nil {
		r.Fatal(err)
	}
	return results[0]
}

func (r *rollout) offer(b *Box, c order.Claim) store.OrderOffer {
	r.Helper()
	offer, err := r.s.ClaimOrder(r.Context(), b.request(r.now), c)
	if err != nil {
		r.Fatal(err)
	}
	return offer
}

// gets checks which order a claim gets. "" means none.
func (r *rollout) gets(b *Box, want string, have ...string) {
	r.Helper()
	if got := b.claim(r.T, r.s, r.now, have...); got != want {
		r.Fatalf("machine %d gets the order %q, want %q", slices.Index(r.boxes, b), got, want)
	}
}

func (r *rollout) report(b *Box, id string, report *wire.OrderReport) {
	r.Helper()
	if _, err := r.s.ApplyOrderReport(r.Context(), b.request(r.now), id, report); err != nil {
		r.Fatal(err)
	}
}

func (r *rollout) exits(b *Box, id string, code int) {
	r.Helper()
	r.report(b, id, &wire.OrderReport{State: wire.OrderDone, ExitCode: &code})
}

func (r *rollout) orders(f store.OrderFilter, by machine.Requester) []*order.Order {
	r.Helper()
	f.Limit, f.Now = 1000, r.now
	all, _, err := r.s.Orders(r.Context(), f, by)
	if err != nil {
		r.Fatal(err)
	}
	return all
}

// waits checks what holds an order back, apart from the state of its machine.
func (r *rollout) waits(b *Box, id string, want ...string) {
	r.Helper()
	for _, f := range []store.OrderFilter{{Machine: b.ID, ID: id}, {ID: id}} {
		all := slices.DeleteFunc(r.orders(f, Owner), func(o *order.Order) bool { return o.Machine != b.ID })
		if got := all[0].View(nil, "", r.now, Base).WaitsFor; !slices.Equal(got, want) {
			r.Errorf("with the filter %+v, the order waits for %q, want %q", f, got, want)
		}
	}
}

// is checks the state of the batch and its counts by state, and returns the batch.
func (r *rollout) is(state, counts string) wire.Batch {
	r.Helper()
	b, err := r.s.Batch(r.Context(), "dana", "up", Owner, r.now)
	if got := fmt.Sprint(b.Counts.States); err != nil || b.State != state || got != "map["+counts+"]" {
		r.Fatalf("the batch is %s with %s, want %s with %s: %v", b.State, got, state, counts, err)
	}
	return b
}

func (r *rollout) audited(action string) (n int) {
	r.Helper()
	log, err := r.s.Audit(r.Context(), store.AuditFilter{})
	if err != nil {
		r.Fatal(err)
	}
	for _, e := range log.Entries {
		if e.Action == action {
			n++
		}
	}
	return n
}

func canariesGoFirst(t *testing.T, f Fixture) {
	r := newRollout(t, f, 6, wire.Pacing{Canary: 2, Parallel: 3})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	r.gets(b[1], "up")
	r.gets(b[2], "")
	r.waits(b[2], "up", wire.OrderWaitsCanary)
	r.exits(b[0], "up", 0)
	r.gets(b[2], "")
	f.Crash(t, r.s)

	r.s = f.Open(t)
	if !b[2].send(t, r.s, b[2].Secret, Base).HasOrders {
		t.Error("a check does not announce the order that the pacing holds")
	}

	r.gets(b[2], "")
	r.exits(b[1], "up", 0)
	for _, box := range b[2:5] {
		r.gets(box, "up")
	}

	r.gets(b[5], "")
	r.waits(b[5], "up", wire.OrderWaitsSlot)
	r.report(b[2], "up", &wire.OrderReport{State: wire.OrderWaiting, Code: "disk_floor"})
	r.gets(b[5], "up")
	r.exits(b[3], "up", 7)
	r.gets(b[2], "") // the plane holds back an order for a while after its machine has returned it

	r.now = r.now.Add(time.Minute)
	r.gets(b[2], "up")
	r.is(wire.BatchActive, "claimed:3 done:3")
	for _, i := range []int{2, 4, 5} {
		r.exits(b[i], "up", 0)
	}

	done := r.is(wire.BatchDone, "done:6")
	if c := done.Counts; c.Succeeded != 5 || c.Failed != 1 || c.ByExitCode[7] != 1 || done.EndedAt == nil || r.audited("batch.end") != 1 {
		t.Errorf("%+v, with %d entries for its end", done, r.audited("batch.end"))
	}
	clean(t, r.s)
}

func failedCanaryEndsBatchUntilRetry(t *testing.T, f Fixture) {
	r := newRollout(t, f, 4, wire.Pacing{Canary: 1})
	b := r.boxes
	r.submit(0, b[:3]...)
	r.gets(b[0], "up")
	r.exits(b[0], "up", 1)
	wantStates(t, r.s, b[1], Base, "up cancelled batch_failed")
	if late := r.submit(0, b[3])[0].Order; late.State != wire.OrderCancelled {
		t.Errorf("an order that arrives after the end is %s", late.State)
	}
	r.gets(b[3], "")
	r.is(wire.BatchFailed, "cancelled:3 done:1")
	if n := r.s.CountUnfinishedOrders(); n != (store.OrderCounts{}) || r.audited("batch.fail") != 1 {
		t.Errorf("%+v, with %d entries for the failure", n, r.audited("batch.fail"))
	}
	ended, err := r.s.Batches(t.Context(), store.BatchFilter{EndedSince: Base, Limit: 9, Now: Base}, Owner)
	if err != nil || len(ended) != 1 || ended[0].Counts.All != 4 {
		t.Errorf("the batches that have ended: %+v, %v", ended, err)
	}

	if _, err := r.try(2, b...); !errors.Is(err, order.ErrRound) {
		t.Errorf("a submission that skips a round: %v", err)
	}

	r.submit(1, b...)
	r.gets(b[0], "up.1")
	r.gets(b[1], "")
	if n := len(r.orders(store.OrderFilter{Failed: true}, Owner)); n != 1 {
		t.Errorf("%d orders count as failed while the retry runs", n)
	}

	if results, err := r.try(2, b[0]); err != nil || !errors.Is(results[0].Err, order.ErrInBatch) {
		t.Errorf("a retry of an order that runs: %+v, %v", results, err)
	}

	r.exits(b[0], "up.1", 0)
	r.gets(b[1], "up.1")
	if n := len(r.orders(store.OrderFilter{Failed: true}, Owner)); n != 0 {
		t.Errorf("%d orders count as failed after a successful retry", n)
	}

	if current := r.orders(store.OrderFilter{Batch: "up"}, Owner); len(current) != 4 || current[3].ID != "up.1" {
		t.Errorf("the batch lists %d orders", len(current))
	}
	if got := r.is(wire.BatchActive, "claimed:1 done:1 waiting:2"); got.Round != 1 || got.Size != 4 {
		t.Errorf("%+v", got)
	}
	clean(t, r.s)
}

func silentMachinePausesBatch(t *testing.T, f Fixture) {
	r := newRollout(t, f, 4, wire.Pacing{Parallel: 2, MaxFailed: 1})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	r.now = r.now.Add(order.Lease + time.Second)
	r.gets(b[1], "")
	r.waits(b[1], "up", wire.OrderWaitsBatchPaused)
	if got := r.is(wire.BatchPaused, "claimed:1 waiting:3"); got.Counts.Silent != 1 {
		t.Errorf("%+v", got.Counts)
	}

	r.report(b[0], "up", nil)
	r.gets(b[1], "up")
	r.exits(b[1], "up", 0)
	r.now = r.now.Add(order.Lease + time.Second)
	r.gets(b[2], "")
	r.submit(1, b[1]) // a new round excuses the silent machine
	r.gets(b[2], "up")
	r.exits(b[0], "up", 1)
	r.gets(b[3], "up")
	clean(t, r.s)
}

func parallelClaimsShareTheSlots(t *testing.T, f Fixture) {
	r := newRollout(t, f, 24, wire.Pacing{Parallel: 3})
	r.submit(0, r.boxes...)
	var claims sync.WaitGroup
	for _, b := range r.boxes {
		claims.Go(func() {
			if _, err := r.s.ClaimOrder(t.Context(), b.request(Base.Add(time.Hour)), order.Claim{MachineIdle: true}); err != nil {
				t.Error(err)
			}
		})
	}

	claims.Wait()
	r.now = Base.Add(time.Hour)
	r.is(wire.BatchActive, "claimed:3 waiting:21")
}

func repeatedSubmissionChangesNothing(t *testing.T, f Fixture) {
	r := newRollout(t, f, 2, wire.Pacing{Canary: 1})
	unknown := &Box{ID: wire.NewMachineID()}
	for _, known := range []bool{false, true} {
		results, err := r.try(0, r.boxes[0], unknown, r.boxes[0])
		if err != nil || results[0].AlreadyStored != known || !errors.Is(results[1].Err, store.ErrNotFound) || !results[2].AlreadyStored {
			t.Fatalf("%+v, %v", results, err)
		}
	}

	if got := r.is(wire.BatchActive, "waiting:1"); got.Size != 2 || r.audited("order.submit") != 1 {
		t.Errorf("%+v, with %d submissions in the audit log", got, r.audited("order.submit"))
	}

	r.pacing.Canary = 2
	if _, err := r.try(0, r.boxes[1]); !errors.Is(err, order.ErrPacing) {
		t.Errorf("a submission with other pacing: %v", err)
	}

	submit(t, r.s, r.boxes[1], "up", Owner, nil) // a client without batches joins the batch and its pacing
	r.gets(r.boxes[0], "up")
	r.gets(r.boxes[1], "")
	clean(t, r.s)
}

func batchIsCancelledAsFarAsCallerSeesIt(t *testing.T, f Fixture) {
	r := newRollout(t, f, 3, wire.Pacing{})
	r.boxes = append(r.boxes, newBox(t, r.s, Member))
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	if got, err := r.s.Batch(t.Context(), "dana", "up", Member, Base); err != nil || got.Size != 1 || got.Counts.All != 1 {
		t.Errorf("the owner of one machine sees %+v: %v", got, err)
	}

	if _, err := r.s.Batch(t.Context(), "dana", "up", Other, Base); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("a stranger reads the batch: %v", err)
	}
	if _, err := r.s.CancelBatch(t.Context(), "dana", "up", Other, Base); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("a stranger cancels the batch: %v", err)
	}
	if did, err := r.s.CancelBatch(t.Context(), "dana", "up", Member, Base); err != nil || did != (wire.BatchCancelAnswer{Cancelled: 1}) {
		t.Error(did, err)
	}

	r.is(wire.BatchActive, "cancelled:1 claimed:1 waiting:2")
	if did, err := r.s.CancelBatch(t.Context(), "dana", "up", Owner, Base); err != nil || did != (wire.BatchCancelAnswer{Cancelled: 2, Running: 1}) {
		t.Error(did, err)
	}

	r.report(b[0], "up", &wire.OrderReport{State: wire.OrderWaiting, Code: "disk_floor"})
	r.is(wire.BatchCancelled, "cancelled:4")
	clean(t, r.s)
}
