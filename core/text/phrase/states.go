package phrase

import (
	"fmt"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// DescribeAdmission returns the state of an unused admission, or "" if there is none.
func DescribeAdmission(a *wire.MachineAdmission) string {
	switch {
	case a == nil:
		return ""
	case a.Expired:
		return "expired"
	}
	return "unused"
}

// DescribeLifecycle returns the state of an agent, and the reason if the agent is stopped.
func DescribeLifecycle(l wire.MachineLifecycle) string {
	if l.State == wire.LifecycleStopped && l.Reason != nil {
		return l.State + " (" + *l.Reason + ")"
	}
	return l.State
}

// DescribeReadiness summarizes the blockers if the machine is blocked. Otherwise it returns the readiness state.
func DescribeReadiness(r wire.MachineReadiness) string {
	if r.State == wire.Blocked && len(r.Blockers) > 0 {
		return blockerSummary(r.Blockers)
	}
	return r.State
}

// blockerSummary returns the first blocker's code, followed by "+N" if there are N more. It skips warnings.
func blockerSummary(b []wire.Blocker) string {
	n, first := 0, ""
	for _, x := range b {
		if x.Severity == wire.SeverityWarn {
			continue
		}
		n++
		if first == "" {
			first = x.Code
		}
	}

	if n > 1 {
		return fmt.Sprintf("%s +%d", first, n-1)
	}

	return first
}

// BlockerRemedy returns the remedy of a blocker as a hint for the named machine, or "" if it has none.
func BlockerRemedy(b wire.Blocker, name string) string {
	return fault.SuggestedBy("the machine", fault.ExplainHostPlaceholder(fault.FillMachineName(b.Remedy, printable.ShellCommand(name))))
}

// BlockerRemedyWithHost is like BlockerRemedy, for a caller that has looked up the machine's SSH destination. If there is
// none, it keeps only the way without SSH.
func BlockerRemedyWithHost(b wire.Blocker, name, host string) string {
	_, instead, hasOtherWay := strings.Cut(b.Remedy, "; without SSH")
	switch {
	case host != "":
		b.Remedy = strings.ReplaceAll(b.Remedy, " HOST", " "+printable.ShellCommand(host))
	case hasOtherWay && strings.Contains(b.Remedy, " HOST"):
		b.Remedy = "without SSH" + instead
	}
	return BlockerRemedy(b, name)
}

// RotateSubcommand maps a material kind to its `fleet rotate` subcommand: gate, url or ca.
func RotateSubcommand(kind string) string {
	if kind == wire.MaterialTrust {
		return "ca"
	}
	return kind
}

// UsedOutdatedCredential reports whether an outdated credential has been used since the machine last checked in. This suggests
// that its disk was restored or copied.
func UsedOutdatedCredential(m wire.Machine) bool {
	if m.Presence == wire.Absent && wire.FindBlocker(m.Readiness.Blockers, wire.ConcernBehind) != nil {
		return true
	}
	at := m.Credential.BehindAt
	return at != nil && (m.LastCheck == nil || at.After(m.LastCheck.Time))
}

// WhyNotAcceptingWork says why a machine accepts no work, or returns "" if it does.
func WhyNotAcceptingWork(m wire.Machine) string {
	switch {
	case m.Presence == wire.Never:
		return "it has never checked in"
	case m.Lifecycle.State == wire.LifecycleStopped:
		return "its agent is " + DescribeLifecycle(m.Lifecycle)
	case m.Presence != wire.Present:
		return "it is absent, and its last check-in was " + AgeFromSeconds(m.LastCheckAgeS) + " ago"
	case m.CloneSuspected:
		return "two machines appear to share its identity"
	case m.Readiness.State == wire.Blocked && blockerSummary(m.Readiness.Blockers) == wire.CodeProbeFailed:
		return "a probe failed; --accepting skips the machine, but orders sent to it still start"
	case m.Readiness.State == wire.Blocked:
		return "it is blocked by " + DescribeReadiness(m.Readiness)
	case !m.Accepting:
		return "its agent is starting and has not reported its probe results yet"
	}

	return ""
}
