package reach

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// recordLinkOutcome records what a request has shown about a link.
func recordLinkOutcome(c *factory.Call, p *localstate.Plane, l localstate.Link, err error) {
	if err == nil {
		p.Links().ClearLoginRefusal(l)
		return
	}
	c.Factory.MarkSSHLinkFailed()
	if wire.IsSSHOrSudoRefusal(fault.CodeOf(err)) {
		p.Links().RecordLoginRefusal(l)
	}
}

// ProbeLoginRefused connects the Target of a link before its first use, and reports whether SSH refuses the login. The
// first request reports any other failure.
func ProbeLoginRefused(ctx context.Context, t Target) (refused bool) {
	l, isLink := t.(*linkedTarget)
	if !isLink {
		return false
	}
	_, err := l.Token(ctx, false)
	if f := fault.Of(err); f != nil && (f.Code == "unreachable" || f.ExitStatus == fault.HostKey || f.ExitStatus == fault.NeedPerson) {
		l.earlyLoginErr = err
	}
	return fault.CodeOf(err) == wire.CodeAuthFailed || fault.CodeOf(err) == wire.CodeHungUp
}
