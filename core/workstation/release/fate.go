package release

import (
	"bytes"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// fateOf says what has become of a version that a command has sent, or returns "". v is nil if it was removed.
func (r *Release) fateOf(mark wire.ReleaseMark, v *Revision) string {
	good := slices.DeleteFunc(r.inForce(), func(v *Revision) bool { return !isGood(v) })
	switch {
	case r.latest() == nil, !r.isComplete():
		return ""
	case !r.exists():
		return fmt.Sprintf("%s has removed %s in the meantime", r.rights.personOf(r.latest().signer), r.Name)
	case slices.Contains(good, v):
		return fmt.Sprintf("%s is good; the machines that it selects get it, also if they return or come later", mark)
	case v == nil, v != r.latest() && (v.state == Good || bytes.Equal(v.Scope, r.latest().Scope)):
		return fmt.Sprintf("%s of %s is later than %s, and takes its place", r.Mark(), r.rights.personOf(r.latest().signer), mark.Version)
	case v.state == Good:
		return fmt.Sprintf("%s is good, and its machines have later versions", mark)
	case v.state == Unproven:
		return fmt.Sprintf("%s is published, and not proved yet; fleet release ls shows its state", mark)
	case v.state == Undecided:
		return undecidedError(v).Msg + "; fleet release ls shows the choices"
	case len(good) == 0:
		return fmt.Sprintf("%s %s, and %s has no good version", mark, StateWords(v.state), r.Name)
	}
	what := mark.String()
	if v.Promotes != 0 {
		what = "the promotion of " + what
	}
	fallback := good[0].Version
	if len(good) > 1 {
		fallback = "their last good version"
	}
	switch {
	case slices.ContainsFunc(r.fallbacksOf(v), func(earlier *Revision) bool { return !isGood(earlier) || r.checkAfterGaps(earlier) != nil }):
		return fmt.Sprintf("%s %s, and an earlier version is lost or undecided; a full member sees the next step with: fleet", what, StateWords(v.state))
	case v.batch != nil && v.batch.Counts.Succeeded > 0:
		return fmt.Sprintf("%s %s, but some machines have it; to return them to %s: fleet release back %s", what, StateWords(v.state), fallback, r.Name)
	}
	return fmt.Sprintf("%s %s; machines that return or come later get %s", what, StateWords(v.state), fallback)
}

// fallbacksOf returns the versions that machines get instead of a failed or cancelled version. A job cannot read selections,
// so its result has all versions in force down to the latest version of the same ring.
func (r *Release) fallbacksOf(ended *Revision) (list []*Revision) {
	all := r.candidates()
	for _, v := range r.inForce() {
		if ended.body == nil || slices.ContainsFunc(r.machines, func(m *machine) bool { return ended.selects(m) && all.assign(m).target == v }) {
			list = append(list, v)
		}
		if r.ringKey(v) == r.ringKey(ended) {
			break
		}
	}
	return list
}

// StateWords returns the words that follow a version in a sentence about its state.
func StateWords(state string) string {
	switch state {
	case Failed:
		return "has failed"
	case Cancelled:
		return "was cancelled"
	case Undecided:
		return "needs a decision"
	case Unproven:
		return "is not proved yet"
	}
	return "is " + state
}

// CodeUndecided is the code of the error for a version that needs a member's decision.
const CodeUndecided = "release_undecided"

func undecidedError(v *Revision) *fault.Error {
	if v.base != nil && v.base.state == Undecided {
		v = v.base
	}
	cause := "the proof of its state is lost"
	var steps []remedy.Step
	if v.canBeKept() {
		steps = append(steps, remedy.Fix("if it is good", "release", "keep", v.Release))
	}
	if live := v.batch; live != nil {
		name := v.Submitter + ":" + v.batchID()
		steps = append(steps,
			remedy.Fix("to try it again", "order", "retry", name, "--cancelled"),
			remedy.Remove("if it is not good", "order", "cancel", name).
				Destroying("the waiting orders of that version"),
		)
		if live.State == wire.BatchCancelled {
			cause = "its batch was cancelled without a member's signature"
		} else if live.State == wire.BatchFailed || live.Counts.Failed > 0 {
			cause = "its batch has failed, and no signed result shows that the version is the cause (the plane or the depot can cause the exit codes 69 and 125)"
		}
	}
	publish := "publish a new version"
	if len(steps) > 0 {
		publish = "or " + publish
	}
	return fault.New(fault.Refused, CodeUndecided, "%s needs a member's decision, because %s; until then, its machines catch up with no version", v.Mark(), cause).
		WithSteps(append(steps, remedy.Fix(publish))...)
}
