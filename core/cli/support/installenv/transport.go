package installenv

import (
	"context"
	"net"

	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/transports/direct"
)

// startTransport returns a transport plugin for one connection. The "direct" transport is an exception and runs in this process,
// because starting a plugin would take longer than opening its TCP connection.
func (e *Env) startTransport(ctx context.Context, name string, th sdk.TransportHost) (ssh.Transport, error) {
	if name == direct.Describe("").Name {
		return directTransport{th}, nil
	}
	t, err := e.runningPlugins.AcquireTransport(ctx, name, th)
	if err != nil {
		return nil, err // return an untyped nil, because an interface that holds a nil pointer is not nil
	}
	return checkedTransport{t}, nil
}

// checkedTransport refuses a target that the plugin's description does not cover.
type checkedTransport struct{ *plugin.Transport }

func (c checkedTransport) Dial(ctx context.Context, t sdk.Target) (conn net.Conn, detached bool, err error) {
	d := c.Description()
	if err := plugin.CheckTransportOptions(d, t.Options); err != nil {
		return nil, false, err
	}
	if !(sshconfig.Transport{Name: d.Name}).IsBuiltIn() { // fleet's own transports check the way themselves
		if err := plugin.CheckTargetSupported(d, t); err != nil {
			return nil, false, err
		}
	}
	return c.Transport.Dial(ctx, t)
}

// directTransport runs the "direct" transport in this process.
type directTransport struct{ host sdk.TransportHost }

func (d directTransport) Dial(ctx context.Context, t sdk.Target) (conn net.Conn, detached bool, err error) {
	if err := plugin.CheckTransportOptions(direct.Describe(""), t.Options); err != nil {
		return nil, false, err
	}
	conn, err = direct.Transport{}.Dial(ctx, d.host, t)
	return conn, true, err
}

// SocketDir returns "". Only transports that use jump hosts need a directory, to hold their ssh-agent sockets.
func (directTransport) SocketDir() string { return "" }

func (directTransport) Close() error { return nil }
