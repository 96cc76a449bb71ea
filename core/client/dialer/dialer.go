// Package dialer lets a context choose the network over which a client reaches a plane or a depot. A simulation uses this
// to run many workstations and machines in one process. The package must not know what travels over a connection.
package dialer

import (
	"context"
	"net"
)

// Func opens a connection, as net.Dialer.DialContext does.
type Func = func(ctx context.Context, network, address string) (net.Conn, error)

type key struct{}

// With returns a context whose requests open their connections with dial.
func With(ctx context.Context, dial Func) context.Context {
	return context.WithValue(ctx, key{}, dial)
}

// FromContextOr returns a Func that dials as its context says, or else with d.
func FromContextOr(d *net.Dialer) Func {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if dial, chosen := ctx.Value(key{}).(Func); chosen {
			return dial(ctx, network, address)
		}
		return d.DialContext(ctx, network, address)
	}
}
