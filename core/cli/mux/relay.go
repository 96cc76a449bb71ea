package mux

import (
	"context"
	"errors"
	"net"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// dialRelayAndAwaitMachine opens the user's end of a relayed connection, and waits for the machine to connect to the depot.
func dialRelayAndAwaitMachine(ctx context.Context, m *wire.RelayClientPass) (net.Conn, error) {
	route := depot.Route{Proxy: proxy.Setting{URL: secret.FromString(m.Proxy), NoProxy: m.NoProxy}}
	waiting, err := depot.DialRelay(ctx, m.Place, depot.PartyPerson, route)
	if err != nil {
		return nil, err
	}
	stream, err := waiting.AwaitPeer(ctx)
	if err == nil || errors.Is(err, context.Canceled) {
		return stream, err
	}
	return nil, fault.New(fault.Unreachable, wire.CodeNotAtDepot, "%s has not connected to the depot", m.MachineName)
}
