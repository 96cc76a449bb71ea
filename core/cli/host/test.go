package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

func runTest(ctx context.Context, e *env, c *command.Call) error {
	if s := c.String("scope"); s != "" && s != "user" && s != "system" {
		return fault.Usagef("--scope must be user or system, not %q", s)
	}
	if err := checkSSH(c, destination(c)); err != nil {
		return err
	}
	by, err := confirmation(c)
	if err != nil {
		return err
	}
	h, err := e.findHost(ctx, destination(c))
	if err != nil {
		return err
	}
	in, err := e.installer(nil, nil)
	if err != nil {
		return err
	}
	if !c.WantsJSON() {
		in.Report = func(s wire.Step) {
			c.Stdout.Printf("%-16s %-8s %5d ms  %s\n", s.Name, s.Status, s.MS, s.Detail)
			if s.Remedy != "" {
				c.Stdout.Printf("%36s%s\n", "", command.Paragraph{Text: s.Remedy, Indent: strings.Repeat(" ", 36)})
			}
		}
	}
	doc, err := in.Test(ctx, h.Destination, h.Flags, by, cmp.Or(c.String("scope"), h.Scope), e.runProbes)
	if c.WantsJSON() {
		if perr := c.Print(doc); perr != nil {
			return perr
		}
	}
	return err
}

// runProbes runs the locally installed probe plugins on a remote host.
func (e *env) runProbes(ctx context.Context, h *ssh.Remote) (map[string][]sdk.Finding, error) {
	names, err := e.catalog.Named(sdk.KindProbe)
	if err != nil {
		return nil, err
	}
	out := map[string][]sdk.Finding{}
	var problems []error
	for _, name := range names {
		p, err := e.catalog.LaunchProbe(ctx, name)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		found, err := p.Probe(ctx, h.For(p.Description()))
		if err != nil {
			problems = append(problems, fmt.Errorf("probe %s failed: %w", name, err))
		}
		out[name] = found
		problems = append(problems, p.Close())
	}
	return out, errors.Join(problems...)
}
