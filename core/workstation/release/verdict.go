package release

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// States of a version.
const (
	Good      = "good"     // its canaries have succeeded, and its batch has not failed
	Unproven  = "unproven" // too few machines have succeeded so far
	Failed    = "failed"
	Cancelled = "cancelled"
)

// judgement is the state of a version.
type judgement struct {
	state string
	batch *wire.Batch // nil if the plane does not have it
	// vouchedBy is the key whose verdict is the only evidence that the version is good, or "".
	vouchedBy string
}

// judge returns the state of a version. The batch decides for as long as the plane has it, because a retry can mend it.
func (b *Book) judge(ctx context.Context, v *Version) (string, error) {
	if v.judged != nil {
		return v.judged.state, nil
	}
	if v.removes() {
		v.judged = &judgement{state: Good}
		return Good, nil
	}
	j := &judgement{state: Unproven}
	live, err := b.client.Client.Batch(ctx, v.Submitter, v.batchID())
	switch {
	case err == nil:
		j.batch = &live
		if err := b.judgeBatch(ctx, v, j); err != nil {
			return "", err
		}
	case fault.Of(err).Exit != fault.NotFound:
		return "", err
	case v.verdict != nil:
		j.state, j.vouchedBy = v.verdict.doc.State, v.verdict.signer
	}
	v.judged = j
	return j.state, nil
}

func (b *Book) judgeBatch(ctx context.Context, v *Version, j *judgement) error {
	var recorded verdictDoc
	if v.verdict != nil {
		recorded = v.verdict.doc
	}
	switch live := j.batch; {
	case live.State == wire.BatchFailed:
		j.state = Failed
	case live.State == wire.BatchCancelled:
		j.state = Cancelled
	case recorded.State == Good && b.trustOf(v.verdict.signer, v.Release) >= limited:
		j.state = Good
	case recorded.State == Good && live.Counts.Succeeded == 0: // the plane forgets the earliest results first
		j.state, j.vouchedBy = Good, v.verdict.signer
	case recorded.State != "" && recorded.State != Good && live.Round <= recorded.Round: // the plane cannot take a failure back
		j.state = recorded.State
	case live.Counts.Succeeded > 0:
		proved, err := b.isProved(ctx, v, live)
		if proved {
			j.state = Good
		}
		return err
	case live.State == wire.BatchDone && live.Counts.Failed > 0:
		failed, err := b.hasFailure(ctx, live)
		if failed {
			j.state = Failed
		}
		return err
	}
	return nil
}

// hasFailure reports whether a machine has failed. The counts of a batch also include the orders that have expired, which
// say nothing about a version.
func (b *Book) hasFailure(ctx context.Context, live *wire.Batch) (failed bool, _ error) {
	err := b.client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		failed = failed || o.Failed() && !standing.HasExpired(&o)
		return nil
	})
	return failed, err
}

var errEnough = errors.New("enough machines have succeeded")

// isProved reports whether enough of the team's machines have signed a success. After a retry, the canaries start again.
func (b *Book) isProved(ctx context.Context, v *Version, live *wire.Batch) (bool, error) {
	ids := map[string]bool{batch.OrderID(v.batchID(), live.Round): true}
	if live.Pacing.Canary == 0 && live.Pacing.MaxFailed == 0 { // the batch cannot fail, so a retry takes nothing back
		ids[v.batchID()] = true
	}
	need := max(v.Canary, 1)
	proved := map[string]bool{}
	inRound := 0
	err := b.client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		if !ids[o.ID] {
			return nil
		}
		inRound++
		if o.Succeeded() && o.Settled() && b.isSigned(ctx, o) {
			proved[o.Machine] = true
		}
		if len(proved) == need {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return true, nil
	}
	return err == nil && live.Round > 0 && inRound > 0 && len(proved) == inRound, err
}

// isSigned reports whether a machine of the team has signed a result. Without a recorded key, a result proves nothing.
func (b *Book) isSigned(ctx context.Context, o wire.OrderRecord) bool {
	p := b.client.Plane
	if entry, _ := p.TeamEntry(o.Machine); entry.ID == "" {
		return false
	}
	key, err := p.MachineKey(o.Machine)
	if err == nil && key == "" && b.client.OpenAdmitted(ctx, o.Machine) == nil { // it has joined after it got the order
		key, err = p.MachineKey(o.Machine)
	}
	return err == nil && key != "" && order.Result{Machine: o.Machine, Order: o.ID, Exit: *o.Exit}.SignedBy(key, o.Proof)
}

// goodBefore returns the latest good version for which skip() returns false, or nil. A removal ends the search.
func (b *Book) goodBefore(ctx context.Context, r *Release, skip func(*Version) bool) (*Version, error) {
	for _, v := range r.versions {
		if v.removes() && b.trustOf(v.signer, r.Name) != stranger {
			break
		}
		if v.removes() || b.trustOf(v.signer, r.Name) == stranger || skip(v) {
			continue
		}
		if state, err := b.judge(ctx, v); err != nil || state == Good {
			return v, err
		}
	}
	return nil, nil
}

// lastGood returns the version that a machine gets if it returns or comes later, or nil.
func (b *Book) lastGood(ctx context.Context, r *Release) (*Version, error) {
	return b.goodBefore(ctx, r, func(*Version) bool { return false })
}

// previousGood returns the good version before this one that has another name, or nil.
func (b *Book) previousGood(ctx context.Context, than *Version) (*Version, error) {
	return b.goodBefore(ctx, than.release, func(v *Version) bool { return v.Number > than.Number || v.Version == than.Version })
}

// record writes a verdict if the plane has shown something new about a version.
func (b *Book) record(ctx context.Context, v *Version) error {
	j := v.judged
	if j == nil || j.batch == nil || j.state == Unproven || j.vouchedBy != "" {
		return nil
	}
	if v.verdict != nil && v.verdict.doc.State == j.state && b.trustOf(v.verdict.signer, v.Release) >= limited {
		return nil
	}
	own, err := b.ownKey()
	if err != nil || b.trustOf(own.Fingerprint, v.Release) != full && own.Fingerprint != v.signer {
		return err
	}
	doc := verdictDoc{b.header(kindVerdict, v.Release, v.Number), j.state, j.batch.Round, b.now().UTC()}
	if v.verdict != nil { // its signer's clock may be ahead
		doc.At = later(doc.At, v.verdict.doc.At.Add(time.Millisecond))
	}
	if err := write(ctx, b, v.release, doc, fmt.Sprintf("that %s is %s", v.Mark(), j.state)); err != nil {
		return err
	}
	v.verdict = &signedDoc[verdictDoc]{doc, own.Fingerprint}
	return nil
}
