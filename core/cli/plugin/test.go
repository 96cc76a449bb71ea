package plugin

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
	"fleet.example/fleet/plugins/sdk/conformance/hops"
)

type testOptions struct {
	plugin       string
	destination  installenv.DestinationOptions
	host         string
	serviceScope string
}

func testCommand(b installenv.Build) *command.Command {
	opts := new(testOptions)
	return &command.Command{
		Name:      "test",
		ArgsUsage: "PLUGIN|FILE",
		Summary:   "run the conformance suite on a plugin",
		Help: `Without --host, the plugin is tested on this workstation, and nothing is changed. The exit code
is 1 if a check fails.

With --host, the plugin is tested against a machine over SSH, once you have confirmed the host
key. A service manager plugin registers, starts, stops and removes a test service there. The
test service has its own name and no credential, and requires an artifact for the machine's
platform. fleet removes everything afterwards. A probe changes nothing. A transport plugin is
tested with every connection method it supports, using jump hosts and proxy commands that fleet
provides, and receives the values of --transport-option.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.plugin},
		Flags: slices.Concat(command.JSONFlags(false), opts.destination.Flags(), command.Flags{
			command.String(&opts.host, "host", "", "run against `HOST` over SSH"),
			command.String(&opts.serviceScope, "scope", "", "`SCOPE` of the test service: user or system"),
		}),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *testOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	path, _, err := resolvePlugin(e, opts.plugin)
	if err != nil {
		return err
	}

	o := install.Options{Host: opts.host, SSHFlags: opts.destination.SSH.WithAbsolutePaths(), Scope: opts.serviceScope}
	if o.HostKeyConfirmation, err = opts.destination.HostKeyConfirmation(c.Call); err != nil {
		return err
	}

	if err := installenv.CheckScope(o.Scope); err != nil {
		return err
	}

	options, err := sshconfig.ParseTransportOptions(o.SSHFlags.TransportOptions)
	if err != nil {
		return err
	}
	if o.SSHFlags.Transport == "" { // the options are only for the tested plugin
		o.SSHFlags.TransportOptions = nil
	}

	confirmsHostKey := o.HostKeyConfirmation.TrustSource != "" || len(o.HostKeyConfirmation.Fingerprints) > 0
	var doc plugin.TestDoc
	switch {
	case o.Host != "":
		doc, err = testOverSSH(ctx, e, path, o, options)
	case o.Scope != "" || confirmsHostKey || len(o.SSHFlags.Args()) > 0:
		return fault.Usagef("--scope, --fingerprint, --trust and the ssh flags need --host")
	default:
		doc, err = testLocally(ctx, e, path, options)
	}
	if err != nil {
		return err
	}

	return reportTestResults(e, doc)
}

// testLocally runs the read-only conformance checks for a plugin on this workstation.
func testLocally(ctx context.Context, e *installenv.Env, path string, options map[string]string) (plugin.TestDoc, error) {
	facts, err := localhost.GatherFacts()
	if err != nil {
		return plugin.TestDoc{}, err
	}
	facts.Phase, facts.DataDir = sdk.PhaseUnconfirmed, facts.Home
	return e.PluginCatalog.RunConformanceTests(ctx, path, plugin.TestHost{Host: &localhost.Host{HostFacts: facts},
		StartJumpHosts: startTestJumpHosts, ProxyCommand: tcpRelayProxyCommand, TransportOptions: options})
}

// testOverSSH tests a plugin on a machine over SSH.
func testOverSSH(ctx context.Context, e *installenv.Env, path string, o install.Options, options map[string]string) (plugin.TestDoc, error) {
	h, err := factory.ResolveHostArgument(ctx, e.Call, o.Host, o.SSHFlags)
	if err != nil {
		return plugin.TestDoc{}, err
	}

	o.Host, o.SSHFlags = h.Destination, h.SSHFlags
	in, err := e.Installer(nil, nil)
	if err != nil {
		return plugin.TestDoc{}, err
	}

	show := installenv.ShowProgress(e.Call.Call, in)
	defer show.Erase()

	if e.Call.Interactive() && !e.Call.WantsJSON() {
		in.AskHostKey = show.HostKeyPrompt(e.Call.Call)
	}

	t, err := in.NewPluginTryout(ctx, o)
	if err != nil {
		return plugin.TestDoc{}, err
	}
	defer t.Close()

	return e.PluginCatalog.RunConformanceTests(ctx, path, plugin.TestHost{
		Name: o.Host, Host: t.Host(), StartJumpHosts: startTestJumpHosts, ProxyCommand: tcpRelayProxyCommand, TransportOptions: options,
		PrepareTestService: func(ctx context.Context, m *plugin.ServiceManagerProcess) (env conformance.ServiceEnv, err error) {
			if err := t.ChooseScopeFor(ctx, m); err != nil {
				return env, err
			}

			env.Host = t.Host()
			if env.Spec, err = t.UploadAgent(ctx); err != nil {
				return env, err
			}

			env.Live = true
			env.Write = func(f []sdk.File) error { return t.WriteServiceFiles(ctx, f) }
			env.Remove = func(f []sdk.File) error { return t.RemoveServiceFiles(ctx, f) }
			env.SetLatch = func(on bool) error { return t.SetStopLatch(ctx, on) }
			env.Facts, err = env.Host.Facts(ctx)
			return env, err
		},
		CleanUp: t.Clean,
		TrySSHLogin: func(ctx context.Context, d conformance.Dialer) error {
			return t.TestTransport(ctx, d.Dial)
		},
	})
}

// startTestJumpHosts starts jump hosts to test a transport plugin.
func startTestJumpHosts() (plugin.JumpHosts, error) {
	h, err := hops.New(2)
	if err != nil {
		return nil, err // return an untyped nil, because an interface that holds a nil pointer is not nil
	}
	return h, nil
}

// tcpRelayProxyCommand returns an SSH ProxyCommand that connects to the host and port through this program.
func tcpRelayProxyCommand(host string, port int) string {
	self, err := os.Executable()
	if err != nil {
		self = "fleet-host"
	}
	return fmt.Sprintf("'%s' plugin relay '%s' %d", strings.ReplaceAll(self, "'", `'\''`), host, port)
}

func reportTestResults(e *installenv.Env, doc plugin.TestDoc) error {
	if e.Call.WantsJSON() {
		if err := e.Call.PrintJSON(doc); err != nil {
			return err
		}
	}

	failed := 0
	for _, k := range doc.Checks {
		if k.Status == "failed" {
			failed++
		}
		if e.Call.WantsJSON() {
			continue
		}

		line := fmt.Sprintf("%-8s%s", k.Status, k.Name)
		if k.Detail != "" {
			line += ": " + k.Detail
		}

		if _, err := e.Call.Stdout.Println(line); err != nil {
			return err
		}
	}

	if failed > 0 {
		return fault.New(fault.Failure, "plugin_nonconforming", "%d of %d checks failed", failed, len(doc.Checks))
	}
	isService := doc.Plugin != nil && doc.Plugin.Kind == string(sdk.KindService)
	if doc.HostName == "" && isService && !e.Call.WantsJSON() {
		e.Call.Notef("This test did not start a service, so the plugin may still fail on a machine.\nhint: fleet plugin test %s --host HOST",
			command.Quote(e.Call.Arg(0)))
	}

	return nil
}
