package release

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// questionsAtOnce limits the concurrent requests to the plane.
const questionsAtOnce = 16

// evidenceReader collects the evidence about versions. It is safe for concurrent use.
type evidenceReader struct {
	client  *batch.Client
	claimed map[*Revision]results
	batches map[wire.BatchName]*wire.Batch // see planeclient.Client.LookUpBatches

	verifying sync.Mutex // guards proven, and the client, which can learn a machine's key
	proven    map[signedResult]bool
}

// judgeReleases sets the state of each revision. It first judges by the verdicts alone. That shows which batches matter, so that
// one request gets them all.
func judgeReleases(ctx context.Context, s *shelf, releases []*Release) (err error) {
	e := &evidenceReader{client: s.client, proven: s.proven, claimed: map[*Revision]results{}}
	var names []wire.BatchName
	for _, r := range releases {
		for _, v := range r.revisions {
			e.claimed[v] = e.verifyClaim(ctx, v)
			v.judgement = r.judge(v, evidence{claimed: e.claimed[v]})
		}
		for v := range r.eachUnsettled {
			names = append(names, v.batchName())
		}
	}
	if e.batches, err = e.client.Client.LookUpBatches(ctx, names); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(questionsAtOnce)
	for _, r := range releases {
		group.Go(func() error { return e.judgeWithPlane(ctx, r) })
	}
	return group.Wait()
}

// eachUnsettled yields the revisions about which fleet asks the plane: those down to the second good version of each ring, and
// earlier ones without a verdict. The caller may change their states.
func (r *Release) eachUnsettled(yield func(*Revision) bool) {
	goodInRing := map[string]int{}
	for _, v := range r.revisions {
		isOld := v.Rings && goodInRing[r.ringKey(v)] >= 2 && v.state != Undecided && v.state != Unproven
		if v.hasBatch() && !isOld && !yield(v) {
			return
		}
		if v.state == Good {
			goodInRing[r.ringKey(v)]++
		}
	}
}

func (e *evidenceReader) judgeWithPlane(ctx context.Context, r *Release) error {
	for v := range r.eachUnsettled {
		found := evidence{claimed: e.claimed[v]}
		if err := e.read(ctx, r, v, &found); err != nil {
			return err
		}
		v.judgement = r.judge(v, found)
	}
	r.judgePromotions()
	return nil
}

func (v *Revision) batchName() wire.BatchName {
	return wire.BatchName{Submitter: v.Submitter, ID: v.batchID()}
}

// batchOf returns nil if the plane does not have the version's batch.
func (e *evidenceReader) batchOf(ctx context.Context, v *Revision) (*wire.Batch, error) {
	if live, known := e.batches[v.batchName()]; known {
		return live, nil
	}
	live, err := e.client.Client.Batch(ctx, v.Submitter, v.batchID())
	if err != nil && fault.Of(err).Exit == fault.NotFound {
		return nil, nil
	}
	return &live, err
}

// verifyClaim returns the results in a job's verdict that machines of the team have signed for this version.
func (e *evidenceReader) verifyClaim(ctx context.Context, v *Revision) (verified results) {
	if v.claim == nil {
		return nil
	}
	doc := v.claim.doc
	proving := v.provingOrders(doc.Round)
	for _, result := range doc.Results[:min(len(doc.Results), maxResults)] {
		if slices.Contains(proving, result.Order) && e.isSignedByTeam(ctx, result) {
			verified.add(result)
		}
		if doc.State == Good && verified.successes() >= v.proofsNeeded() { // the spare results change nothing
			break
		}
	}
	return verified
}

var errEnough = errors.New("enough rows are read")

// spareProofs is how many successes a verdict keeps beyond those that it needs, because machines can be deleted.
const spareProofs = 3

// read asks the plane about a version's batch. It reads the orders only if the state is still open, and stops when
// it has enough results.
func (e *evidenceReader) read(ctx context.Context, r *Release, v *Revision, found *evidence) error {
	live, err := e.batchOf(ctx, v)
	if err != nil || live == nil {
		return err
	}
	found.batch = live
	if state := r.judge(v, *found).state; state != Unproven && state != Undecided || live.Counts.Succeeded+live.Counts.Failed == 0 {
		return nil
	}
	proving := v.provingOrders(live.Round)
	err = e.client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		found.failure = found.failure || o.Failed() && !standing.HasExpired(&o)
		if !slices.Contains(proving, o.ID) {
			return nil
		}
		found.orders++
		found.success = found.success || o.Succeeded()
		hasProofs := found.signed.successes() >= v.proofsNeeded()+spareProofs
		if hasProofs && live.State != wire.BatchFailed {
			return errEnough
		}
		isNews := o.Succeeded() && o.Settled() && !hasProofs || o.Failed() && found.signed.failures() < max(v.maxFailed(), 1)
		if !isNews || o.Exit == nil {
			return nil
		}
		if result := (signedResult{o.Machine, o.ID, *o.Exit, o.Proof}); e.isSignedByTeam(ctx, result) {
			found.signed.add(result)
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// isSignedByTeam reports whether a machine of the team has signed a result. Without a recorded key, a result proves nothing.
func (e *evidenceReader) isSignedByTeam(ctx context.Context, result signedResult) bool {
	e.verifying.Lock()
	defer e.verifying.Unlock()
	if !e.proven[result] {
		e.proven[result] = e.verifyResult(ctx, result)
	}
	return e.proven[result]
}

func (e *evidenceReader) verifyResult(ctx context.Context, result signedResult) bool {
	p := e.client.Plane
	if !wire.IsMachineID(result.Machine) {
		return false
	}
	if entry, _ := p.Entries().Get(result.Machine); entry.ID == "" {
		return false
	}
	key, err := p.Machines().Key(result.Machine)
	if err == nil && key == "" && e.client.OpenAdmitted(ctx, result.Machine) == nil { // it has joined after it got the order
		key, err = p.Machines().Key(result.Machine)
	}
	return err == nil && key != "" && order.Result{Machine: result.Machine, Order: result.Order, Exit: result.Exit}.SignedBy(key, result.Proof)
}
