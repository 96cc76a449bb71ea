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

// IfConnected calls ask() with a client for the machine's agent, but only if the shared fleet-host is already
// connected to the machine.
func IfConnected(ctx context.Context, c *factory.Call, machine string, ask func(*agentclient.Client)) {
	link, found, _ := localstate.FindLink(StoredLinks(c), machine, true)
	o, err := mux.OptionsOf(c)
	if !found || err != nil || o.Private {
		return
	}

	host, err := mux.Running(ctx, o)
	if host == nil || err != nil {
		return
	}
	defer host.Close()

	status, err := host.Call(ctx, mux.Hello{Op: mux.OpStatus})
	if err != nil || status.Mux == nil || !slices.ContainsFunc(status.Mux.Connections, func(conn wire.MuxConnection) bool {
		return conn.State == wire.MuxConnected && slices.Contains(conn.Machines, link.Machine)
	}) {
		return
	}

	s := &muxHandle{newResolver: unattendedResolver, mux: host}
	t, err := s.openLink(sudo.WithoutPrompts(ctx), c, lookup.Machine{ID: link.Machine, Name: link.Name, Link: &link})
	if err != nil {
		return
	}
	defer t.Close()

	t.(*linkedTarget).connector = routelessConnector{host}
	a := agentclient.New(t)
	defer a.Close()
	ask(a)
}

// routelessConnector is a Connector that withholds the SSH configuration, so the mux cannot open a new connection.
type routelessConnector struct{ Connector }

// StoredLinks returns the links of the current plane, or nil if they cannot be read.
func StoredLinks(c *factory.Call) []localstate.Link {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil
	}
	links, _ := p.Links().All()
	return links
}

func (w routelessConnector) Do(ctx context.Context, h mux.Hello, _ mux.RouteFunc) (net.Conn, *mux.Answer, error) {
	return w.Connector.Do(ctx, h, nil)
}
