package reach

import (
	"context"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// Target is a machine that a command connects to. No stream to its agent is opened until the SSH account, the
// host key and the plane's machine record have been verified (R5).
type Target interface {
	agentclient.Dialer
	ID() string
	Name() string
	// StartOrStopAgent runs `agentd start` or `agentd stop` over SSH, which works even if the agent does not answer. The verb
	// is "start", "stop" or "restart". "restart" is like "start", but does not start an agent that a person has
	// stopped.
	StartOrStopAgent(ctx context.Context, verb string) (*wire.AgentStatus, error)
	// AwaitSignOfLife returns nil once anything has arrived from the machine, even if its agent is down. It connects if necessary.
	AwaitSignOfLife(ctx context.Context) error
	Close() error
}

// IsRelayed reports whether the target is reached through the depot. Unlike an SSH link, a relay can end for good.
func IsRelayed(t Target) bool {
	_, is := t.(interface{ Relayed() })
	return is
}

// AnnouncedRelayWait reports whether fleet told the user that it was waiting for a relay to the target.
func AnnouncedRelayWait(t Target) bool {
	relay, is := t.(interface{ AnnouncedWait() bool })
	return is && relay.AnnouncedWait()
}

// Reach finds machines and connects to their agents.
type Reach struct {
	// Find resolves a MACHINE argument.
	Find fanout.FindFunc
	// SyncNamesWhileDialing, if set, does Find's name sync with the depot in advance, and connects meanwhile. Call it only
	// if the command is about to use the link of this one machine.
	SyncNamesWhileDialing func(ctx context.Context, c *factory.Call, word string) error
	// FindMany, if set, implements Select. It also decides which machines need a relay.
	FindMany func(ctx context.Context, c *factory.Call, selection *fanout.Selection) ([]lookup.Machine, error)
	// Open prepares the connection to the agent of one machine.
	Open func(ctx context.Context, c *factory.Call, m lookup.Machine) (Target, error)
	// OpenRelay is like Open, for a machine that waits at a depot. Package relay calls it.
	OpenRelay func(ctx context.Context, c *factory.Call, m lookup.Machine, pass *wire.RelayClientPass) (Target, error)
	// MuxClient is set only when the mux runs a command for another fleet process. It represents that process.
	MuxClient MuxClient
}

// Select returns the machines of a selection, for a command that connects to them.
func (via Reach) Select(ctx context.Context, c *factory.Call, selection *fanout.Selection) ([]lookup.Machine, error) {
	if via.FindMany != nil {
		return via.FindMany(ctx, c, selection)
	}
	return selection.ResolveMachines(ctx, c, via.Find)
}

// IsAgentUnreachable reports whether the error means that no agent answered. Either the agent is down, or
// a person has stopped it. A refused login does not count, because another attempt could earn a ban.
func IsAgentUnreachable(err error) bool {
	f := fault.Of(err)
	return f != nil && !wire.IsSSHOrSudoRefusal(f.Code) && (f.ExitStatus == fault.Unreachable || f.Code == "stopped")
}
