package steps

import (
	"context"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
)

// NewClientAgent adapts a client to the Agent interface.
func NewClientAgent(c *agentclient.Client) Agent { return clientAgent{c} }

type clientAgent struct{ c *agentclient.Client }

func (a clientAgent) Identity(ctx context.Context) (wire.Identity, error) {
	id, err := a.c.Identity(ctx)
	if err != nil {
		return wire.Identity{}, err
	}
	return *id, nil
}

func (a clientAgent) Status(ctx context.Context) (wire.AgentStatus, error) {
	st, err := a.c.Status(ctx)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	return *st, nil
}

func (a clientAgent) Sessions(ctx context.Context) (*wire.Sessions, error) { return a.c.Sessions(ctx) }

func (a clientAgent) RunProbes(ctx context.Context) (*wire.AgentStatus, error) {
	return a.c.RunProbes(ctx)
}

func (a clientAgent) AnnounceStop(ctx context.Context, reason string) error {
	_, err := a.c.Stop(ctx, reason)
	return err
}

func (a clientAgent) Restart(ctx context.Context, reason string) error {
	if err := a.AnnounceStop(ctx, reason); err != nil {
		return err
	}
	_, err := a.c.Restart(ctx)
	return err
}

func (a clientAgent) RestartAsVersion(ctx context.Context, id string, besideSessions bool) error {
	_, err := a.c.SwitchVersion(ctx, wire.UpdateRequest{ArtifactHash: id, AllowBesideSessions: besideSessions})
	return err
}

func (a clientAgent) Close() error {
	a.c.Close()
	return nil
}
