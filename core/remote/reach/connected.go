package reach

import (
	"context"
	"net"
	"slices"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/sudo"
)

// WithAgentIfConnected calls ask() with a client for the machine's agent, but only if the shared fleet-host is already
// connected to the machine.
func WithAgentIfConnected(ctx context.Context, c *factory.Call, machine string, ask func(*agentclient.Client)) {
	link, found, _ := localstate.FindLink(StoredLinks(c), machine, true)
	o, err := mux.OptionsOf(c)
	if !found || err != nil || o.Private {
		return
	}

	host, err := mux.ConnectIfRunning(ctx, o)
	if host == nil || err != nil {
		return
	}
	defer host.Close()

	status, err := host.Call(ctx, mux.Hello{Op: mux.OpStatus})
	if err != nil || status.MuxStatus == nil || !slices.ContainsFunc(status.MuxStatus.Connections, func(conn wire.MuxConnection) bool {
		return conn.State == wire.MuxConnected && slices.Contains(conn.MachineIDs, link.MachineID)
	}) {
		return
	}

	s := &muxHandle{newResolver: unattendedResolver, mux: host, proxyMux: host}
	t, err := s.openLink(sudo.WithoutPrompts(ctx), c, lookup.Machine{ID: link.MachineID, Name: link.MachineName, Link: &link})
	if err != nil {
		return
	}
	defer t.Close()

	t.(*linkedTarget).connector = reuseOnlyConnector{host}
	a := agentclient.New(t)
	defer a.Close()
	ask(a)
}

// reuseOnlyConnector is a Connector that withholds the SSH configuration, so the mux cannot open a new connection.
type reuseOnlyConnector struct{ Connector }

// StoredLinks returns the links of the current plane, or nil if they cannot be read.
func StoredLinks(c *factory.Call) []localstate.Link {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil
	}
	links, _ := p.Links().All()
	return links
}

func (c reuseOnlyConnector) Do(ctx context.Context, h mux.Hello, _ mux.RouteFunc) (net.Conn, *mux.Answer, error) {
	return c.Connector.Do(ctx, h, nil)
}
