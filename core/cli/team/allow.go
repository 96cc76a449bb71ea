package team

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type allowLinkProgramsOptions struct {
	yes bool
}

func allowLinkProgramsCommand() *command.Command {
	opts := new(allowLinkProgramsOptions)
	return &command.Command{
		Name:      "allow",
		ArgsUsage: "[MACHINE…]",
		Summary:   "confirm the programs that the team's links run",
		Help: `A link with a ProxyCommand or a transport runs that program on your workstation, so fleet does
not use the link until you confirm the command. You must confirm it again if the command or a
transport option changes. The same applies to a link with an unusual directory, because fleet
runs the agentd in that directory. Orders work without a link.`,
		MaxArgs: -1,
		Flags:   command.JSONFlags(false).With(command.Bool(&opts.yes, "yes", "allow the commands without a prompt")),
		Run:     factory.AdaptRun(opts.run),
	}
}

func (opts *allowLinkProgramsOptions) run(ctx context.Context, c *factory.Call) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	waiting, err := team.LinksAwaitingApproval(c.Factory.Dirs, p)
	if err != nil {
		return err
	}

	for _, word := range c.Args {
		if !slices.ContainsFunc(waiting, func(m teamdir.Machine) bool { return m.Name == word || m.ID == word }) {
			return fault.New(fault.NotFound, "not_found", "no link for %q needs confirmation", word).WithSteps(remedy.Inspect("", "team", "status"))
		}
	}

	var commands []string
	for _, m := range waiting {
		if len(c.Args) == 0 || slices.Contains(c.Args, m.Name) || slices.Contains(c.Args, m.ID) {
			printLinkCommand(c.Call, m.DisplayName(), m.Link.DescribeRiskyParts())
			commands = append(commands, m.Link.DescribeRiskyParts())
		}
	}

	if len(commands) == 0 {
		return uploadAndPrintSummary(c, p, "No links need confirmation.")
	}
	if err := opts.confirm(ctx, c.Call); err != nil {
		return err
	}

	err = c.Factory.UpdateTeamSettings(p, p.Team(), func(choice *localstate.TeamSettings) {
		choice.AllowedRiskyLinkParts = append(choice.AllowedRiskyLinkParts, commands...)
	})
	if err != nil {
		return err
	}

	return uploadAndPrintSummary(c, p, "")
}

// printLinkCommand shows exactly what a link would run.
func printLinkCommand(c *command.Call, machine, choices string) {
	c.Notef("%s: %s", machine, printable.Verbatim(choices))
}

func (opts *allowLinkProgramsOptions) confirm(ctx context.Context, c *command.Call) error {
	if opts.yes {
		return nil
	}
	if !c.Interactive() {
		return fault.Usagef("cannot prompt for confirmation").
			WithSteps(withRerunCommand(remedy.Fix("to allow these commands"), c.RerunCommand(command.WithFlag("yes"))))
	}
	agreed, err := c.Confirm(ctx, "Run these programs when you connect (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_confirmed", "no command was allowed")
}
