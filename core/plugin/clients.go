package plugin

import (
	"context"

	"google.golang.org/grpc"

	"fleet.example/fleet/plugins/sdk"
)

// Service is a running service manager plugin. It can manage services on several machines at
// once.
type Service struct {
	*Process
	sdk.ServiceManager
}

// ServiceManagerList lists the service manager plugins for a platform.
type ServiceManagerList struct {
	Names   []string // those that fleet runs
	Refused []string // "NAME: REASON" for each one that fleet refuses to run
}

// ServiceManagers returns the service manager plugins that support the platform, and those whose platforms are unknown
// because fleet refuses to run them.
func ServiceManagers(found []Found, goos, goarch string) (m ServiceManagerList) {
	for _, f := range found {
		switch {
		case f.Kind != sdk.KindService:
		case f.State == StateRefused:
			m.Refused = append(m.Refused, f.Name+": "+f.Why)
		case f.State == StateTaken && f.Entry.Description.ActsOn(goos, goarch):
			m.Names = append(m.Names, f.Name)
		}
	}
	return m
}

// LaunchService starts the service manager plugin with this name, such as systemd.
func (c *Catalog) LaunchService(ctx context.Context, name string) (*Service, error) {
	f, err := c.Find(sdk.KindService, name)
	if err != nil {
		return nil, err
	}
	return c.launchService(ctx, f)
}

func (c *Catalog) launchService(ctx context.Context, f Found) (*Service, error) {
	machines := sdk.NewMachines(f.Entry.Description)
	p, err := c.launch(ctx, f, machines.Register)
	if err != nil {
		return nil, err
	}
	return &Service{p, sdk.RemoteService(p, machines)}, nil
}

// Probe is a running probe plugin.
type Probe struct {
	*Process
	*sdk.ProbeClient
}

// LaunchProbe starts the probe plugin with this name, such as host.
func (c *Catalog) LaunchProbe(ctx context.Context, name string) (*Probe, error) {
	f, err := c.Find(sdk.KindProbe, name)
	if err != nil {
		return nil, err
	}
	return c.launchProbe(ctx, f)
}

func (c *Catalog) launchProbe(ctx context.Context, f Found) (*Probe, error) {
	machines := sdk.NewMachines(f.Entry.Description)
	p, err := c.launch(ctx, f, machines.Register)
	if err != nil {
		return nil, err
	}
	return &Probe{p, sdk.RemoteProbe(p, machines)}, nil
}

// Transport is a running transport plugin.
type Transport struct {
	*Process
	connectionID string // identifies the connection in a shared process; empty if the process is not shared
	socketDir    string // see SocketDir
	closeFunc    func() error
}

// Close stops the plugin. In a shared process, it ends only this connection.
func (t *Transport) Close() error { return t.closeFunc() }

// LaunchTransport starts the transport plugin with this name, such as direct. th can be nil
// if the transport needs no TransportHost.
func (c *Catalog) LaunchTransport(ctx context.Context, name string, th sdk.TransportHost) (*Transport, error) {
	f, err := c.findTransport(name)
	if err != nil {
		return nil, err
	}
	return c.launchTransport(ctx, f, th)
}

func (c *Catalog) launchTransport(ctx context.Context, f Found, th sdk.TransportHost) (*Transport, error) {
	if th == nil {
		th = sdk.NoTransportHost{}
	}
	p, err := c.launch(ctx, f, func(s *grpc.Server) { sdk.RegisterTransportHost(s, th) })
	if err != nil {
		return nil, err
	}
	return &Transport{Process: p, socketDir: p.dir.path, closeFunc: p.Close}, nil
}
