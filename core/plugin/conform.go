package plugin

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

// schemaPluginTest is the schema of a TestDoc.
const schemaPluginTest = "fleet.plugin-test/v1"

// TestDoc is fleet.plugin-test/v1, the result of `fleet plugin test`.
type TestDoc struct {
	Schema   string         `json:"schema"`
	File     string         `json:"file"`   // the plugin's file
	HostName string         `json:"host"`   // the host that the test ran on; empty for this machine
	Plugin   *PluginDoc     `json:"plugin"` // null if the plugin has no valid description
	OK       bool           `json:"ok"`     // true if no check failed
	Checks   []TestCheckDoc `json:"checks"` // the result of each check
}

// TestCheckDoc is the result of one check.
type TestCheckDoc struct {
	Name   string `json:"name"`   // the check's name
	Status string `json:"status"` // ok | skipped | failed
	Detail string `json:"detail"` // why the check failed or was skipped; can be empty
}

// TestHost is the machine on which a plugin is tested.
type TestHost struct {
	Name string // the host name as the person typed it; empty for this machine
	Host sdk.Host
	// PrepareTestService prepares the machine for a test service, and CleanUp removes everything that the test left behind. If
	// both are nil, the test changes nothing on the machine.
	PrepareTestService func(ctx context.Context, m *ServiceManagerProcess) (conformance.ServiceEnv, error)
	CleanUp            func(ctx context.Context) error
	// StartJumpHosts starts local jump hosts for the test. If it is nil, the checks that need jump hosts are skipped.
	StartJumpHosts func() (JumpHosts, error)
	// ProxyCommand returns a shell command that connects its standard input and output to
	// an address. If it is nil, the checks that need a ProxyCommand are skipped.
	ProxyCommand func(host string, port int) string
	// TransportOptions are passed to a transport with every target.
	TransportOptions map[string]string
	// TrySSHLogin logs in to the machine over a connection that the transport opens. If it is nil,
	// the transport is tested only with servers on this machine.
	TrySSHLogin func(ctx context.Context, d conformance.Dialer) error
}

// RunConformanceTests runs the conformance tests for the plugin at path. The plugin does not have to be
// in a lock file, because the person named it explicitly.
func (c *Catalog) RunConformanceTests(ctx context.Context, path string, host TestHost) (TestDoc, error) {
	doc := TestDoc{Schema: schemaPluginTest, File: path, HostName: host.Name, OK: true, Checks: []TestCheckDoc{}}
	add := func(checks ...conformance.Check) {
		for _, k := range checks {
			t := TestCheckDoc{Name: k.Name, Status: "ok", Detail: k.Detail}
			switch {
			case k.Skipped:
				t.Status = "skipped"
			case !k.OK:
				t.Status, doc.OK = "failed", false
			}
			doc.Checks = append(doc.Checks, t)
		}
	}

	outcome := func(name string, err error) bool {
		k := conformance.Check{Name: name, OK: err == nil}
		if err != nil {
			k.Detail = err.Error()
		}
		add(k)
		return err == nil
	}

	d, sum, err := c.DescribeAndHash(ctx, path)
	if !outcome("describe prints a valid description", err) {
		return doc, ctx.Err()
	}

	f := Candidate{
		Kind: d.Kind, Name: d.Name, Path: path, State: StateTaken,
		LockEntry: lock.Entry{FileName: filepath.Base(path), SHA256: sum, Description: d},
	}

	p := f.doc()
	p.Locked = false
	doc.Plugin = &p
	if code, why, _ := c.protocolMismatch(d); code != "" {
		outcome("fleet supports the plugin's protocol", errors.New(why))
		return doc, ctx.Err()
	}

	end, err := c.launchAndRunChecks(ctx, f, host, add, outcome)
	if !outcome("the plugin starts in time", err) {
		return doc, ctx.Err()
	}

	outcome("the plugin exits when fleet stops it", end())
	return doc, ctx.Err()
}

// launchAndRunChecks starts the plugin and runs the checks for that kind of plugin. The returned function stops the plugin.
func (c *Catalog) launchAndRunChecks(
	ctx context.Context, f Candidate, host TestHost, add func(...conformance.Check), outcome func(string, error) bool,
) (end func() error, err error) {
	d := f.LockEntry.Description
	switch f.Kind {
	case sdk.KindProbe:
		probe, err := c.launchProbe(ctx, f)
		if err != nil {
			return nil, err
		}
		add(conformance.Probe(ctx, probe, conformance.ProbeEnv{Description: d, Host: host.Host})...)
		return probe.closeAndCheckExit, nil
	case sdk.KindTransport:
		return c.runTransportChecks(ctx, f, host, add, outcome)
	}

	s, err := c.launchServiceManager(ctx, f)
	if err != nil {
		return nil, err
	}

	facts, err := host.Host.Facts(ctx)
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}

	env := conformance.ServiceEnv{Host: host.Host, Facts: facts, Spec: exampleServiceSpec(ctx, s, facts)}
	if host.PrepareTestService != nil {
		env, err = host.PrepareTestService(ctx, s)
		defer func() { outcome("the plugin leaves nothing behind", removeTestService(ctx, s, env, host.CleanUp)) }()
		if !outcome("the machine is ready for a test service", err) {
			return s.closeAndCheckExit, nil
		}
	}

	env.Description = d
	add(conformance.Service(ctx, s, env)...)
	return s.closeAndCheckExit, nil
}

// JumpHosts is a set of running jump hosts, together with a TransportHost that trusts their host keys.
type JumpHosts interface {
	sdk.TransportHost
	conformance.Hops
	Close() error
}

// runTransportChecks tests each connection method in the transport's Description.Ways.
func (c *Catalog) runTransportChecks(
	ctx context.Context, f Candidate, host TestHost, add func(...conformance.Check), outcome func(string, error) bool,
) (end func() error, err error) {
	if err := CheckTransportOptions(f.LockEntry.Description, host.TransportOptions); err != nil {
		return nil, err
	}

	var hops JumpHosts
	if host.StartJumpHosts != nil {
		if hops, err = host.StartJumpHosts(); err != nil {
			return nil, err
		}
	}

	done := func() error {
		if hops == nil {
			return nil
		}
		return hops.Close()
	}

	var th sdk.TransportHost
	if hops != nil {
		th = hops
	}

	t, err := c.launchTransport(ctx, f, th)
	if err != nil {
		return nil, errors.Join(err, done())
	}

	ways := f.LockEntry.Description.Ways
	if len(ways) == 0 {
		ways = []string{sdk.WayDirect}
	}

	for _, way := range ways {
		env, complete, prefix := conformance.TransportEnv{Way: way, Hops: hops}, func(*sdk.Target) {}, ""
		switch {
		case way == sdk.WayDirect:
		case way == sdk.WayJumps && hops != nil:
			prefix = "through jump hosts: "
			complete = func(t *sdk.Target) { t.Jumps = hops.Hops() }
		case way == sdk.WayProgram && hops != nil && host.ProxyCommand != nil:
			prefix = "through a program: "
			complete = func(t *sdk.Target) {
				t.Proxy = sdk.Proxy{Command: host.ProxyCommand(t.Hop.Host, t.Hop.Port), Environ: os.Environ(), Dir: "/"}
			}
		default:
			add(conformance.Check{Name: "connecting with " + way, OK: true, Skipped: true, Detail: "this connection method cannot be tested here"})
			continue
		}

		if way != sdk.WayDirect {
			env.Target = func(host string, port int) sdk.Target {
				t := sdk.Target{Destination: host, Hop: sdk.Hop{ID: "target", Host: host, Port: port, User: "nobody"}}
				complete(&t)
				return t
			}
		}

		checks := conformance.Transport(ctx, transportDialer{t, host.TransportOptions}, env)
		for i := range checks {
			checks[i].Name = prefix + checks[i].Name
		}

		add(checks...)
		if host.TrySSHLogin != nil {
			outcome(prefix+"SSH works over the connection", host.TrySSHLogin(ctx, targetFillingDialer{transportDialer{t, host.TransportOptions}, complete}))
		}
	}

	return func() error { return errors.Join(t.closeAndCheckExit(), done()) }, nil
}

// targetFillingDialer wraps a transport under test. It adds jump hosts or a ProxyCommand to any target that has neither.
type targetFillingDialer struct {
	transportDialer
	addJumpsOrProxy func(*sdk.Target)
}

func (d targetFillingDialer) Dial(ctx context.Context, t sdk.Target) (net.Conn, error) {
	if len(t.Jumps) == 0 && t.Proxy.Command == "" {
		d.addJumpsOrProxy(&t)
	}
	return d.transportDialer.Dial(ctx, t)
}

// removeTestService removes the test service, even if ctx was cancelled, for example by Ctrl-C.
func removeTestService(ctx context.Context, s *ServiceManagerProcess, env conformance.ServiceEnv, clean func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	var disable, reload error
	if env.Live {
		disable = s.Disable(ctx, env.Host, env.Spec)
	}
	err := clean(ctx)
	if env.Live {
		reload = s.Reload(ctx, env.Host, env.Spec)
	}
	return errors.Join(disable, err, reload)
}

type transportDialer struct {
	transport        *Transport
	transportOptions map[string]string
}

func (d transportDialer) Dial(ctx context.Context, t sdk.Target) (net.Conn, error) {
	t.Options = d.transportOptions
	conn, _, err := d.transport.Dial(ctx, t)
	return conn, err
}

// exampleServiceSpec describes a service that is never started. It uses user scope unless the service manager supports
// only system scope.
func exampleServiceSpec(ctx context.Context, m sdk.ServiceManager, f sdk.Facts) sdk.Spec {
	spec := sdk.Spec{
		Name: "fleet-conformance", Scope: sdk.ScopeUser, User: f.User,
		Argv:    []string{"/srv/fleet-conformance/current/agentd", "run"},
		DataDir: "/srv/fleet-conformance", RuntimeDir: "/srv/fleet-conformance/run",
		LogFile: "/srv/fleet-conformance/log", Latch: "/srv/fleet-conformance/latch",
		StartTimeout: time.Minute, StopTimeout: 30 * time.Second,
	}

	if _, err := m.Render(ctx, f, spec); err != nil {
		system := spec
		system.Scope = sdk.ScopeSystem
		if _, err := m.Render(ctx, f, system); err == nil {
			return system
		}
	}

	return spec
}

// closeAndCheckExit closes the plugin. It returns an error if the plugin did not exit with status
// 0, for example because it had to be killed.
func (p *Process) closeAndCheckExit() error {
	err := p.Close()
	if how := p.child.describeExit(); how != "exit status 0" && err == nil {
		err = errors.New("the plugin did not exit with status 0 when fleet stopped it: " + how)
	}
	return err
}
