package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

type testOptions struct {
	host         string
	destination  installenv.DestinationOptions
	serviceScope string
}

func testCommand(b installenv.Build) *command.Command {
	opts := new(testOptions)
	return &command.Command{
		Name:      "test",
		ArgsUsage: "HOST",
		Summary:   "check whether the agent can be installed on a host",
		Help: `The test changes nothing. Exit code 0 means that an install can succeed once the host key is
confirmed. Exit code 9 means that a step failed, and fleet shows how to fix it.

You do not have to confirm HOST's key for the test. You do have to confirm a jump host's key,
because fleet logs in there: pin it with fleet trust, or confirm it with --fingerprint
HOP=SHA256:… or --trust. Otherwise the exit code is 6. The test does not pin any host keys.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.host},
		Flags:      command.JSONFlags(false).With(opts.destination.Flags()...).With(installenv.ScopeFlag(&opts.serviceScope)),
		Run:        factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *testOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	host := strings.TrimSpace(opts.host)
	if err := installenv.CheckScope(opts.serviceScope); err != nil {
		return err
	}

	if err := opts.destination.CheckHostsAndPort(c.Call, host); err != nil {
		return err
	}

	by, err := opts.destination.HostKeyConfirmation(c.Call)
	if err != nil {
		return err
	}

	h, err := opts.destination.ResolveHostArg(ctx, c, host)
	if err != nil {
		return err
	}

	e.UseSelectedTeamPlugins()
	in, err := e.Installer(nil, nil)
	if err != nil {
		return err
	}

	if !c.WantsJSON() {
		in.OnStep = func(s wire.InstallStep) {
			c.Stdout.Printf("%-16s %-8s %5d ms  %s\n", s.Name, s.Status, s.DurationMS, s.Detail)
			if s.Remedy != "" {
				c.Stdout.Printf("%36s%s\n", "", command.Paragraph{Text: s.Remedy, Indent: strings.Repeat(" ", 36)})
			}
		}
	}

	probe := func(ctx context.Context, remote *hostshell.PluginHost) (map[string][]sdk.Finding, error) {
		return runProbes(ctx, e, remote)
	}
	doc, err := in.TestHost(ctx, h.Destination, h.SSHFlags, by, cmp.Or(opts.serviceScope, h.ServiceScope), probe)
	if c.WantsJSON() {
		if perr := c.PrintJSON(doc); perr != nil {
			return perr
		}
	}

	return err
}

// runProbes runs the locally installed probe plugins on a remote host.
func runProbes(ctx context.Context, e *installenv.Env, h *hostshell.PluginHost) (map[string][]sdk.Finding, error) {
	names, err := e.PluginCatalog.RunnableNames(sdk.KindProbe)
	if err != nil {
		return nil, err
	}

	out := map[string][]sdk.Finding{}
	var problems []error
	for _, name := range names {
		p, err := e.PluginCatalog.LaunchProbe(ctx, name)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		found, err := p.Probe(ctx, h.ForPlugin(p.Description()))
		if err != nil {
			problems = append(problems, fmt.Errorf("probe %s failed: %w", name, err))
		}
		out[name] = found
		problems = append(problems, p.Close())
	}

	return out, errors.Join(problems...)
}
