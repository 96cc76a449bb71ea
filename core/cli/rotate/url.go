package rotate

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func uRLCommand() *command.Command {
	var opts signedOptions
	return &command.Command{
		Name:    "url",
		Args:    "--to URL [--leave MACHINE…]",
		Summary: "change the URL of the plane on all machines",
		Help: `The plane must be reachable at both URLs until the rotation ends. Use a second name for the
same address, or start planed serve with --listen twice.

fleet signs the new URL with your SSH key, because a machine accepts it only from one of its
signers (fleet install --signers). A machine tests the new URL first. It keeps the old one if
the plane does not answer there.

The steps are those of fleet rotate gate. In the first step, the plane gets a certificate for
both URLs, and this command connects to the new one. After the last step, the old URL
only tells machines the new one. A machine that was offline returns by itself as long as the
old URL leads to the plane.

--abort signs the old URL again. After the rotation, other people must log in at the new URL,
which fleet team use does for a team.
If --timeout ends first, the exit code is 8.`,
		Flags: command.JSONFlags(true).With(opts.flags("new `URL`, https://HOST[:PORT]")...),
		Max:   -1,
		Run:   factory.Run(func(ctx context.Context, c *factory.Call) error { return runURL(ctx, c, opts) }),
	}
}

func runURL(ctx context.Context, c *factory.Call, opts signedOptions) error {
	if err := opts.check(c.Call, wire.MaterialURL); err != nil {
		return err
	}
	url, err := parseNewURL(opts)
	if err != nil {
		return err
	}
	plane, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	warnOfJoinFiles(ctx, c, plane, client, wire.MaterialURL, opts.rolloutOptions)
	c = silenced(c, opts.quiet)
	mover := &signedMover{material: wire.MaterialURL, newValue: url, opts: opts, call: c, plane: plane, client: client}
	return runRollout(ctx, c.Call, client, mover, opts.rolloutOptions)
}

// parseNewURL returns the normalized URL that --to names, or "" without that flag.
func parseNewURL(opts signedOptions) (string, error) {
	if !opts.toSet {
		return "", nil
	}
	url, err := wire.PlaneURL(opts.to)
	if err != nil {
		return "", fault.Usagef("--to: %s", err)
	}
	return url, nil
}
