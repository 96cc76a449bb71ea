package plugin

import (
	"context"

	"google.golang.org/grpc"

	"fleet.example/fleet/plugins/sdk"
)

// ServiceManagerProcess is a running service manager plugin. It can manage services on several machines at
// once.
type ServiceManagerProcess struct {
	*Process
	sdk.ServiceManager
}

// ServiceManagerList lists the service manager plugins for a platform.
type ServiceManagerList struct {
	UsableNames        []string // those that fleet runs
	RefusedWithReasons []string // "NAME: REASON" for each one that fleet refuses to run
}

// ListServiceManagers returns the service manager plugins that support the platform, and those whose platforms are unknown
// because fleet refuses to run them.
func ListServiceManagers(found []Candidate, goos, goarch string) (m ServiceManagerList) {
	for _, f := range found {
		switch {
		case f.Kind != sdk.KindService:
		case f.State == StateRefused:
			m.RefusedWithReasons = append(m.RefusedWithReasons, f.Name+": "+f.StateReason)
		case f.State == StateTaken && f.LockEntry.Description.ActsOn(goos, goarch):
			m.UsableNames = append(m.UsableNames, f.Name)
		}
	}
	return m
}

// LaunchServiceManager starts the service manager plugin with this name, such as systemd.
func (c *Catalog) LaunchServiceManager(ctx context.Context, name string) (*ServiceManagerProcess, error) {
	f, err := c.FindRunnable(sdk.KindService, name)
	if err != nil {
		return nil, err
	}
	return c.launchServiceManager(ctx, f)
}

func (c *Catalog) launchServiceManager(ctx context.Context, f Candidate) (*ServiceManagerProcess, error) {
	machines := sdk.NewMachines(f.LockEntry.Description)
	p, err := c.launch(ctx, f, machines.Register)
	if err != nil {
		return nil, err
	}
	return &ServiceManagerProcess{p, sdk.RemoteService(p, machines)}, nil
}

// Probe is a running probe plugin.
type Probe struct {
	*Process
	*sdk.ProbeClient
}

// LaunchProbe starts the probe plugin with this name, such as host.
func (c *Catalog) LaunchProbe(ctx context.Context, name string) (*Probe, error) {
	f, err := c.FindRunnable(sdk.KindProbe, name)
	if err != nil {
		return nil, err
	}
	return c.launchProbe(ctx, f)
}

func (c *Catalog) launchProbe(ctx context.Context, f Candidate) (*Probe, error) {
	machines := sdk.NewMachines(f.LockEntry.Description)
	p, err := c.launch(ctx, f, machines.Register)
	if err != nil {
		return nil, err
	}
	return &Probe{p, sdk.RemoteProbe(p, machines)}, nil
}

// Transport is a running transport plugin.
type Transport struct {
	*Process
	sharedConnID string // identifies the connection in a shared process; empty if the process is not shared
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

func (c *Catalog) launchTransport(ctx context.Context, f Candidate, th sdk.TransportHost) (*Transport, error) {
	if th == nil {
		th = sdk.NoTransportHost{}
	}
	p, err := c.launch(ctx, f, func(s *grpc.Server) { sdk.RegisterTransportHost(s, th) })
	if err != nil {
		return nil, err
	}
	return &Transport{Process: p, socketDir: p.runDir.path, closeFunc: p.Close}, nil
}
