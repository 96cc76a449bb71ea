package install

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

type uninstallOptions struct {
	destination          installenv.DestinationOptions
	serviceScope         string
	requiredMachineID    string
	acceptLostWork       bool
	removeAuthorizedKeys bool
	removeKeysSet        bool
	sudo                 bool
	orderFallback        agentmaint.Options
}

var uninstallSpec = fanout.CommandSpec{DryRunVerb: "uninstall", NeedsSSHLink: true, Destructive: true, QueuesTeamChanges: true}

func uninstallCommand(b installenv.Build) *command.Command {
	opts := &uninstallOptions{orderFallback: agentmaint.Options{ScriptsNeedFlag: true}}
	return &command.Command{
		Name:        "uninstall",
		ArgsUsage:   "MACHINE…|SELECTOR|HOST",
		Summary:     "remove the agent from machines, and delete them at the plane",
		IsResumable: true,
		Help: `MACHINE must be an exact ID or name. --all and selectors require --yes.

With HOST, fleet needs neither a link nor the plane, which is useful after fleet delete. The
argument is treated as a HOST if it contains @ or a colon, as in ssh://ALIAS, or if you pass an
ssh flag, --fingerprint, --trust, --scope, --sudo or --only-id.

fleet refuses to uninstall a machine that has workspaces or running sessions. Remove them with
fleet workspace rm and fleet kill. With --accept-lost-work, fleet deletes the workspaces and
everything in them, including unpushed commits, without running cleanup scripts. It keeps the
files of workspaces created with --root. Commands in running sessions continue, but you can no
longer attach to them. The flag also deletes your files beside a workspace, and unsaved work from
removed workspaces. Without it, both stay on the machine.

fleet also removes the team's keys from authorized_keys, except yours, unless another installation
shares the home. If you would have no key left there, you must pass --remove-keys or
--remove-keys=false. An order cannot remove them, so a team that syncs keys needs the latter.

` + agentmaint.OrOrderHelp + `

Reinstalling needs access to the machine, so fleet asks before it chooses an order by itself. A
script needs --or-order.`,
		MaxArgs: -1,
		Flags: slices.Concat(command.JSONFlags(true), uninstallSpec.Flags(), opts.hostFlags(), opts.orderFallback.Flags(), command.Flags{
			command.Bool(&opts.removeAuthorizedKeys, "remove-keys", "remove the team's keys from authorized_keys even if you have none there; =false keeps them").
				TrackSet(&opts.removeKeysSet),
			command.Bool(&opts.acceptLostWork, "accept-lost-work", "uninstall even if workspaces and running sessions would be lost"),
		}),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

// hostFlags returns the flags that apply only to a HOST.
func (opts *uninstallOptions) hostFlags() command.Flags {
	return opts.destination.Flags().With(installenv.ScopeFlag(&opts.serviceScope), installenv.SudoFlag(&opts.sudo),
		command.String(&opts.requiredMachineID, "only-id", "", "with HOST, uninstall only if the agent belongs to the machine with this `ID`"))
}

// run treats the argument as an SSH destination only if it contains @ or :, or if a flag for SSH destinations is given,
// such as -p. A mistyped machine name therefore never makes fleet connect to an unrelated host.
func (opts *uninstallOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if err := opts.orderFallback.Check(c.Call); err != nil {
		return err
	}

	isHost := strings.ContainsAny(c.Arg(0), "@:") || c.FirstGivenFlag(opts.hostFlags()) != ""
	switch {
	case isHost && opts.orderFallback.FallsBackToOrder:
		return fault.Usagef("--or-order needs a MACHINE, not a HOST")
	case opts.removeAuthorizedKeys && opts.orderFallback.FallsBackToOrder:
		return fault.Usagef("--remove-keys needs SSH, so it cannot be used with --or-order")
	case isHost:
		return opts.uninstallHost(ctx, e, c)
	}

	sel, err := uninstallSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}
	if !sel.DryRun {
		releasecmd.RecordVersionVerdicts(ctx, c, opts.orderFallback.SignKeyFile)
	}

	installer, err := opts.orderFallback.NewInstaller(e, sel)
	if err != nil {
		return err
	}

	change := uninstall{installer: installer, acceptLostWork: opts.acceptLostWork, teamKeys: opts.teamKeysChoice()}
	if p, err := c.Factory.Plane(); err == nil {
		change.teamSyncsKeys = syncsAuthorizedKeys(p)
	}
	return opts.orderFallback.RunChange(ctx, c, sel, change)
}

func (opts *uninstallOptions) teamKeysChoice() install.TeamKeysChoice {
	switch {
	case opts.removeAuthorizedKeys:
		return install.RemoveKeys
	case opts.removeKeysSet:
		return install.KeepKeys
	}
	return install.RemoveKeysIfSafe
}

// uninstall implements agentmaint.Change and agentmaint.Finisher.
type uninstall struct {
	installer      *agentmaint.Installer
	acceptLostWork bool
	teamKeys       install.TeamKeysChoice
	teamSyncsKeys  bool // the team keeps its keys in authorized_keys
}

func (u uninstall) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	outcome, err := u.installer.RunOnMachine(ctx, one, "uninstalled", u.runSteps)
	if doc, is := outcome.JSONDocument.(*wire.InstallResult); is && err == nil && !one.WantsJSON() {
		warnOfLeftovers(one.Call.Call, doc)
	}
	return outcome, err
}

func warnOfLeftovers(c *command.Call, doc *wire.InstallResult) {
	for _, step := range doc.Steps {
		keepsKeys := step.Name == install.StepKeys && step.Status == wire.StepSkipped
		if keepsKeys || step.Name == steps.StepKeptWork {
			c.Notef("warning: %s", step.Detail)
		}
	}
}

func (u uninstall) runSteps(ctx context.Context, in *install.Env, link localstate.Link) (*wire.InstallResult, error) {
	in.AcceptLostWork = u.acceptLostWork
	in.TeamKeys = u.teamKeys
	return in.Uninstall(ctx, link)
}

func (opts *uninstallOptions) uninstallHost(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if _, err := fanout.FilterFromFlags(c.Call); err != nil {
		return err
	}

	// These are the flags that select and pace machines, without --yes and --ignore-missing.
	forMachines := slices.DeleteFunc(fanout.CommandSpec{}.Flags(), func(f command.Flag) bool { return command.Flags{f}.Has("ignore-missing") })
	if len(c.Args) != 1 || c.FirstGivenFlag(forMachines) != "" || opts.orderFallback.HasCanaries() {
		return fault.Usagef(
			"uninstalling by SSH destination takes a single HOST, and cannot be combined with a selector, --canary, --parallel, --max-failed or --dry-run")
	}

	o := install.Options{Host: strings.TrimSpace(c.Arg(0)), SSHFlags: opts.destination.SSH.WithAbsolutePaths(),
		Scope: opts.serviceScope, UninstallOnlyID: opts.requiredMachineID, Sudo: opts.sudo}
	var err error
	if o.HostKeyConfirmation, err = opts.destination.HostKeyConfirmation(c.Call); err != nil {
		return err
	}

	if err := cmp.Or(installenv.CheckScope(o.Scope), opts.destination.CheckHostsAndPort(c.Call, o.Host)); err != nil {
		return err
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err == nil {
		releasecmd.RecordVersionVerdicts(ctx, c, opts.orderFallback.SignKeyFile)
	} else { // continue without a login; the "delete" step will report that the machine record was kept
		p, client = nil, nil
	}

	in, err := e.Installer(p, client)
	if err != nil {
		return err
	}

	in.AcceptLostWork = opts.acceptLostWork
	in.TeamKeys = opts.teamKeysChoice()
	progress := installenv.ShowProgress(c.Call, in)
	o.IgnoreMissingAgent = fanout.HasIgnoreMissingFlag(c.Call)
	if c.Interactive() && !c.WantsJSON() {
		in.AskHostKey = progress.HostKeyPrompt(c.Call)
	}

	doc, err := in.UninstallHost(ctx, o)
	progress.Erase()
	if l := factory.LinkResemblingUnknownHost(c, o.Host, err); l != nil {
		err = opts.suggestDestination(*l, o.SSHFlags, fault.Of(err))
	}
	if c.WantsJSON() {
		return cmp.Or(c.PrintJSON(phrase.WithMachineRef("", "", doc)), err)
	}
	if err != nil {
		return err
	}

	result := "uninstalled"
	for _, step := range doc.Steps {
		if step.Name == "find" && step.Status == wire.StepSkipped {
			result = step.Detail
		}
	}

	warnOfLeftovers(c.Call, doc)
	_, err = c.Stdout.Printf("%s  %s\n", o.Host, result)
	return err
}

// suggestDestination returns the error for a HOST that seems to be a machine's name. The usual hint names the machine's ID, which
// the same flags would turn into a HOST again, so the result does not wrap the failure.
func (opts *uninstallOptions) suggestDestination(l localstate.Link, typed sshconfig.Flags, failure *fault.Error) error {
	flags, _ := sshconfig.ParseFlags(l.SSHArgs) // the user's flags can replace those of a damaged link
	if len(typed.IdentityFiles) > 0 {
		flags.IdentityFiles = nil
	}
	l.SSHArgs = append(flags.Args(), typed.Args()...)

	again := l.UninstallCommand()
	if opts.acceptLostWork {
		again = append(again, "--accept-lost-work")
	}
	if opts.removeKeysSet {
		again = append(again, "--remove-keys="+strconv.FormatBool(opts.removeAuthorizedKeys))
	}

	return fault.New(failure.ExitStatus, failure.Code, "%s", failure.Msg).
		WithHint("these flags need an SSH destination; if you meant the machine %s, run: %s", command.Quote(l.MachineName), command.Quote(again...))
}
