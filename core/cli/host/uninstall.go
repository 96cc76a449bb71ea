package host

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// runUninstall implements `fleet uninstall`. It treats the argument as an SSH destination only if it contains @ or :,
// or if a flag for SSH destinations is given, such as -p. A mistyped machine name therefore never makes fleet connect
// to an unrelated host.
func runUninstall(ctx context.Context, e *env, c *command.Call) error {
	if strings.ContainsAny(c.Arg(0), "@:") || slices.ContainsFunc([]string{"F", "i", "J", "p", "o", "fingerprint", "trust", "scope"}, c.Given) {
		return uninstallHost(ctx, e, c)
	}
	return onMachines(ctx, e, c, UninstallSpec, "uninstalled", (*install.Env).Uninstall)
}

func uninstallHost(ctx context.Context, e *env, c *command.Call) error {
	filter, err := fanout.Filter(c)
	if err != nil {
		return err
	}
	if len(c.Args) != 1 || filter != (wire.MachineFilter{}) || slices.ContainsFunc([]string{"all", "parallel", "max-failed", "dry-run"}, c.Given) {
		return fault.Usagef("an uninstall by SSH destination takes one HOST, and does not accept a selector, --parallel, --max-failed or --dry-run")
	}
	o := install.Options{Host: destination(c), SSH: e.sshFlags(), Scope: c.String("scope")}
	if o.Confirm, err = confirmation(c); err != nil {
		return err
	}
	if err := checkInstall(c, o, ""); err != nil {
		return err
	}
	p, client, err := e.plane()
	if err == nil {
		defer client.Close()
	} else { // continue without a login; the "delete" step will report that the machine record was kept
		p, client = nil, nil
	}
	in, err := e.installer(p, client)
	if err != nil {
		return err
	}
	show := newProgress(c)
	in.Report, in.Notice, in.AcceptLostWork = show.step, show.notice, c.Bool("accept-lost-work")
	if c.Interactive() && !c.WantsJSON() {
		in.Ask = show.ask(c)
	}
	doc, err := in.UninstallHost(ctx, o)
	show.done()
	if c.WantsJSON() {
		if printErr := c.Print(doc); printErr != nil {
			return printErr
		}
	} else if err == nil {
		_, err = c.Stdout.Printf("%s  uninstalled\n", o.Host)
	}
	return err
}
