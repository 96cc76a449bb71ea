package trust

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/factory"
	"fleet.example/fleet/core/workstation/operator"
)

// trustLinks confirms the host keys of the links whose routes have no pin. It replaces no pin. It takes one host at a time,
// because a person may have to answer.
func (opts *trustOptions) trustLinks(ctx context.Context, e *env.Env, c *command.Call) error {
	by, err := opts.destination.Confirmation(c)
	if err != nil {
		return err
	}
	by.Command = nil // a hint confirms one host
	p, err := factory.Of(c).Plane()
	if err != nil {
		return err
	}
	links, err := p.Links().All()
	if err != nil {
		return err
	}
	failed := 0
	for _, l := range links {
		err := trustLink(ctx, e, l, by)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			failed++
			command.PrintError(c.Stderr.Messages(), l.Name, fault.Of(err))
		}
	}
	c.Notef("%d of %d links have a pin", len(links)-failed, len(links))
	if failed > 0 {
		return &command.Exit{Status: fault.Partial}
	}
	return nil
}

func trustLink(ctx context.Context, e *env.Env, l operator.Link, by ssh.Confirmation) error {
	flags, err := sshconfig.FlagsOf(l.SSHArgs)
	if err != nil {
		return err
	}
	h := factory.HostArgument{Destination: l.Host, Flags: flags}
	place, err := placeOf(ctx, e, h)
	if err != nil {
		return err
	}
	if pins, err := e.Pins.Pins(place); err != nil || len(pins) > 0 {
		return err
	}
	if err := trustHost(ctx, e, h, by); err != nil {
		return err
	}
	// The team has the route as it was resolved earlier, and colleagues would keep using that.
	return factory.Of(e.Call).NoteForTeam(operator.TeamChange{Kind: operator.ChangeLink, Subject: l.Machine})
}
