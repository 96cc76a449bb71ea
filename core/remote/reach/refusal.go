package reach

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// recordOutcome records what a request has shown about a link.
func recordOutcome(c *factory.Call, p *localstate.Plane, l localstate.Link, err error) {
	if err == nil {
		p.Links().ClearLoginRefusal(l)
		return
	}
	c.Factory.MarkLinkFailed()
	if wire.IsLoginRefusal(fault.CodeOf(err)) {
		p.Links().RecordLoginRefusal(l)
	}
}

// TryLogin connects the Target of a link before its first use, and reports whether SSH refuses the login. The first request
// reports any other failure.
func TryLogin(ctx context.Context, t Target) (refused bool) {
	l, isLink := t.(*linkedTarget)
	if !isLink {
		return false
	}
	_, err := l.Token(ctx, false)
	if f := fault.Of(err); f != nil && (f.Code == "unreachable" || f.Exit == fault.HostKey || f.Exit == fault.NeedPerson) {
		l.pendingErr = err
	}
	return fault.CodeOf(err) == wire.CodeAuthFailed
}
