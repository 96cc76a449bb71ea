package sdk_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"strconv"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sdktest"
)

type licenseProbe struct{}

func (licenseProbe) Codes() []string { return []string{"acme.license_missing"} }

func (licenseProbe) Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error) {
	if found, err := sdk.Exists(ctx, h, "/etc/acme/license"); found || err != nil {
		return nil, err
	}
	return []sdk.Finding{{Code: "acme.license_missing", Severity: sdk.SeverityBlock,
		Detail: "/etc/acme/license is missing", Remedy: "install the license, then run fleet probe MACHINE"}}, nil
}

// The plugin's main function would be sdk.ServeProbe(description, licenseProbe{}).
func ExampleProbe() {
	var probe sdk.Probe = licenseProbe{}
	host := sdktest.NewHost()
	fmt.Println(probe.Probe(context.Background(), host))

	host.Files["/etc/acme/license"] = "valid"
	fmt.Println(probe.Probe(context.Background(), host))
	// Output:
	// [{acme.license_missing block /etc/acme/license is missing install the license, then run fleet probe MACHINE}] <nil>
	// [] <nil>
}

// keeper manages services with an imaginary supervisor, which runs the scripts in a directory.
type keeper struct{ sdk.ServiceDefaults }

func (keeper) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	if found, err := sdk.Exists(ctx, h, "/etc/keeper.d"); !found {
		return sdk.Detection{Reason: "keeper is not installed"}, err
	}
	return sdk.Detection{Score: 90, Reason: "keeper is installed", Scopes: []sdk.Scope{sdk.ScopeSystem},
		SparesSessions: true, LatchAware: true, Details: map[string]string{"dir": "/etc/keeper.d"}}, nil
}

func (keeper) Render(_ context.Context, f sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	script, err := sdk.StartScript(f, s)
	file := sdk.File{Path: s.Details["dir"] + "/" + s.Name, Mode: 0o755, Owner: "root", Content: script}
	return sdk.Rendered{Unit: s.Name, Files: []sdk.File{file}}, err
}

func keep(ctx context.Context, h sdk.Host, verb string, s sdk.Spec) error {
	_, err := sdk.Output(ctx, h, sdk.Command{Argv: []string{"keeper", verb, s.Name}, AsRoot: true})
	return err
}

func (keeper) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return keep(ctx, h, "enable", s)
}
func (keeper) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return keep(ctx, h, "start", s)
}
func (keeper) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error { return keep(ctx, h, "stop", s) }
func (keeper) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return keep(ctx, h, "restart", s)
}
func (keeper) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return keep(ctx, h, "disable", s)
}

func (keeper) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	state, err := sdk.Output(ctx, h, sdk.Command{Argv: []string{"keeper", "state", s.Name}})
	if err != nil {
		return sdk.Status{State: sdk.StateUnknown}, err
	}
	return sdk.Status{State: sdk.State(state)}, nil
}

// The plugin's main function would be sdk.ServeService(description, keeper{}).
func ExampleServiceManager() {
	ctx := context.Background()
	var manager sdk.ServiceManager = keeper{}
	host := sdktest.NewHost()
	host.Files["/etc/keeper.d/README"] = ""
	host.Program = func(sdk.Command) (sdk.Result, error) { return sdk.Result{Stdout: []byte("running\n")}, nil }

	detection, _ := manager.Detect(ctx, host)
	spec := host.Spec(sdk.ScopeSystem)
	spec.Details = detection.Details // as fleet does
	rendered, err := manager.Render(ctx, host.Machine, spec)
	fmt.Println(rendered.Files[0].Path, err)
	fmt.Println(manager.Start(ctx, host, spec), host.Ran()[0].Argv)
	status, err := manager.Status(ctx, host, spec)
	fmt.Println(status.State, err)
	// Output:
	// /etc/keeper.d/fleet-agent <nil>
	// <nil> [keeper start fleet-agent]
	// running <nil>
}

type tcpTransport struct{}

func (tcpTransport) Dial(ctx context.Context, _ sdk.TransportHost, t sdk.Target) (net.Conn, error) {
	dialer := net.Dialer{Timeout: t.ConnectTimeout}
	return dialer.DialContext(ctx, "tcp", net.JoinHostPort(t.Hop.Host, strconv.Itoa(t.Hop.Port)))
}

// The plugin's main function would be sdk.ServeTransport(description, tcpTransport{}).
func ExampleTransport() {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()

	var transport sdk.Transport = tcpTransport{}
	target := sdk.Target{Hop: sdk.Hop{Host: "127.0.0.1", Port: server.Addr().(*net.TCPAddr).Port}}
	conn, err := transport.Dial(context.Background(), sdk.NoTransportHost{}, target)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	sshd, err := server.Accept()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Fprint(sshd, "SSH-2.0-example")
	sshd.Close()
	greeting, err := io.ReadAll(conn)
	fmt.Println(string(greeting), err)
	// Output: SSH-2.0-example <nil>
}
