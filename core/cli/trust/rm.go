package trust

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/team"
)

type removeOptions struct {
	host        string
	destination installenv.DestinationOptions
}

func removeCommand(b installenv.Build) *command.Command {
	opts := new(removeOptions)
	return &command.Command{
		Name:      "rm",
		ArgsUsage: "HOST",
		Summary:   "remove a host's pinned key",
		Help: `HOST is an SSH destination, or a host as fleet trust ls shows it.

If your team pinned the same key, fleet removes the team's pin too. If the team pinned a
different key, fleet removes only yours, and the team's pin applies from then on.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.host},
		Flags:      slices.Concat(command.JSONFlags(false), opts.destination.SSHFlags()),
		Run:        factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

// run removes a pin. The argument is an SSH destination, or a host as listed by `fleet trust ls`.
func (opts *removeOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if err := opts.destination.CheckHostsAndPort(c.Call); err != nil {
		return err
	}

	name, chain, _ := strings.Cut(opts.host, hostkey.ChainSeparator)
	err := removePin(ctx, e, hostkey.ServerID{Name: name, JumpChain: chain})
	if err == nil || fault.Of(err).ExitStatus != fault.NotFound || chain != "" {
		return err
	}

	h, err := opts.destination.ResolveHostArg(ctx, c, opts.host)
	if err != nil {
		return err
	}

	hostKeyID, err := hostKeyIDOf(ctx, e, h)
	if err != nil {
		return err
	}

	return removePin(ctx, e, hostKeyID)
}

// removePin removes the user's pin. It fails if a team's pin keeps the same key trusted.
func removePin(ctx context.Context, e *installenv.Env, hostKeyID hostkey.ServerID) error {
	p, planeErr := e.Call.Factory.Plane() // this also brings the team's pins up to date
	own, ownErr := e.HostKeyPins.OwnPins(hostKeyID)
	shared, sharedErr := e.HostKeyPins.TeamPins(hostKeyID)
	if ownErr != nil {
		return ownErr
	}
	if sharedErr != nil {
		return sharedErr
	}

	if len(own) > 0 || len(shared) == 0 {
		if err := e.HostKeyPins.Remove(ctx, hostKeyID); err != nil || len(shared) == 0 {
			return err
		}
	}

	if len(own) > 0 && !slices.ContainsFunc(shared, func(pin hostkey.Pin) bool { return pin.Key == own[0].Key }) {
		e.Call.Notef("removed your pin; the team's pin %s now applies", shared[0].Fingerprint)
		return nil
	}

	if planeErr == nil && p.Team() != nil {
		if err := p.TeamChangeQueue().Queue(teamChangeForPin(hostKeyID)); err != nil {
			return err
		}
		if err := team.SavePendingChanges(ctx, factory.TeamDeps(e.Call, p, "")); err != nil {
			return err
		}
	}

	if shared, err := e.HostKeyPins.TeamPins(hostKeyID); err != nil || len(shared) == 0 {
		return err
	}

	return fault.New(fault.Refused, "team_pin", "the key of %s was pinned by a team that this command is not using", hostKeyID).
		WithHint("rerun the command with --team DIR, or leave that team with fleet team forget")
}
