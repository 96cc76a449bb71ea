package history

import (
	"bytes"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// DescribeOutcome returns the sentence that a command prints after its batch, saying what became of the version, such as "app=v2
// has failed; machines that come online or join later get v1". It returns "" if the release is empty or has a gap. v is
// nil if the depot no longer has the revision.
func (r *Release) DescribeOutcome(mark wire.ReleaseMark, v *Revision) string {
	good := slices.DeleteFunc(r.VersionsInForce(), func(v *Revision) bool { return !IsGood(v) })
	switch {
	case r.LatestVersionChange() == nil, !r.HasNoBlockingGap():
		return ""
	case !r.Exists():
		return fmt.Sprintf("%s removed %s in the meantime", r.Rights.PersonOf(r.LatestVersionChange().Signer), r.Name)
	case slices.Contains(good, v):
		return fmt.Sprintf("%s is good; every machine that it selects will get it, including machines that come online or join later", mark)
	case v == nil, r.isSuperseded(v):
		return fmt.Sprintf("%s of %s is newer than %s and supersedes it", r.LatestMark(), r.Rights.PersonOf(r.LatestVersionChange().Signer), mark.Version)
	case v.State == Good:
		return fmt.Sprintf("%s is good, but its machines have newer versions", mark)
	case v.State == Unproven:
		return fmt.Sprintf("%s is published but not proved yet; fleet release ls shows its state", mark)
	case v.State == Undecided:
		return UndecidedError(v).Msg + "; fleet release ls shows the options"
	case len(good) == 0:
		return fmt.Sprintf("%s %s, and %s has no good version", mark, DescribeState(v.State), r.Name)
	}

	what := mark.String()
	if v.PromotesNumber != 0 {
		what = "the promotion of " + what
	}

	fallback := good[0].Version
	if len(good) > 1 {
		fallback = "their last good version"
	}

	switch {
	case slices.ContainsFunc(r.fallbackVersions(v), func(earlier *Revision) bool { return !IsGood(earlier) || r.CheckNoLaterGap(earlier) != nil }):
		return fmt.Sprintf("%s %s, and an earlier version is lost or undecided; a member with full access can see the next step with: fleet overview",
			what, DescribeState(v.State))
	case v.Batch != nil && v.Batch.Counts.Succeeded > 0:
		return fmt.Sprintf("%s %s, but some machines have it; to roll them back to %s: fleet release back %s", what, DescribeState(v.State), fallback, r.Name)
	}

	return fmt.Sprintf("%s %s; machines that come online or join later get %s", what, DescribeState(v.State), fallback)
}

// isSuperseded reports whether the latest version change takes v's place, because v is good or has the same scope.
func (r *Release) isSuperseded(v *Revision) bool {
	latest := r.LatestVersionChange()
	if v == latest {
		return false
	}
	return v.State == Good || bytes.Equal(v.ScopeDigest, latest.ScopeDigest)
}

// fallbackVersions returns the versions that machines get instead of "ended", which failed or was cancelled. A job cannot
// read which machines a version selects. For a job, it therefore returns every version that could apply: those from
// VersionsInForce, newest first, up to and including the first one that has the same ring as "ended".
func (r *Release) fallbackVersions(ended *Revision) (list []*Revision) {
	all := r.AssignableVersions()
	for _, v := range r.VersionsInForce() {
		fallsBackToIt := func(m *Machine) bool { return ended.Selects(m) && all.Assign(m).Target == v }
		if ended.OpenedBody == nil || slices.ContainsFunc(r.TeamMachines, fallsBackToIt) {
			list = append(list, v)
		}
		if r.ringKey(v) == r.ringKey(ended) {
			break
		}
	}
	return list
}

// DescribeState returns the phrase for a state, such as "has failed", to follow a version's name in a sentence.
func DescribeState(state string) string {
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

// UndecidedError returns the error for an undecided version, with the commands that a member can run to decide its
// state.
func UndecidedError(v *Revision) *fault.Error {
	if v.PromotedVersion != nil && v.PromotedVersion.State == Undecided {
		v = v.PromotedVersion
	}

	cause := "the evidence for its state was lost"
	var steps []remedy.Step
	if v.CanBeDeclaredGood() {
		steps = append(steps, remedy.Fix("if it is good", "release", "keep", v.Release))
	}

	if live := v.Batch; live != nil {
		name := v.BatchSubmitter + ":" + v.BatchID()
		steps = append(steps,
			remedy.Fix("to try it again", "order", "retry", name, "--cancelled"),
			remedy.Remove("if it is not good", "order", "cancel", name).
				Destroying("that version's waiting orders"),
		)
		if live.State == wire.BatchCancelled {
			cause = "its batch was cancelled without a member's signature"
		} else if live.State == wire.BatchFailed || live.Counts.Failed > 0 {
			cause = "its batch failed, but no signed result shows that the version was the cause (exit codes 69 and 125 can be caused by the plane or the depot)"
		}
	}

	publish := "publish a new version"
	if len(steps) > 0 {
		publish = "or " + publish
	}

	return fault.New(fault.Refused, CodeUndecided,
		"%s needs a member's decision because %s; until then, its machines will not catch up with any version", v.Mark(), cause).
		WithSteps(append(steps, remedy.Fix(publish))...)
}
