package rotate

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

func uRLCommand() *command.Command {
	var opts signedOptions
	return &command.Command{
		Name:    "url",
		Args:    "--to URL [--leave MACHINE…]",
		Summary: "change the plane's URL on all machines",
		Help: `The plane must be reachable at both URLs until the rotation finishes. Use a second name for the
same address, or pass --listen twice to planed serve.

fleet signs the new URL with your SSH key, because machines accept a URL only from one of their
signers (fleet install --signers). Each machine tests the new URL first, and keeps the old one
if the plane does not respond there.

The steps are the same as for fleet rotate gate. In the first step, the plane gets a certificate
for both URLs, and this command connects to the new one. After the last step, the old URL only
redirects machines to the new one. A machine that was offline catches up automatically, as long
as the old URL still points to the plane.

--abort signs the old URL again. After the rotation, other users must log in at the new URL; in
a team, fleet team use does this. If --timeout expires first, the exit code is 8.`,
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
