package rotate

import (
	"cmp"
	"context"
	"net"
	"strconv"

	"fleet.example/fleet/core/cli/support/autobackup"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

func urlCommand() *command.Command {
	var opts signedRotationOptions
	return &command.Command{
		Name:      "url",
		ArgsUsage: "--to URL [--leave MACHINE…]",
		Summary:   "change the plane's URL on all machines",
		Help: `The plane must be reachable at both URLs until the rotation finishes. Use a second name for the
same address, or pass --listen twice to planed serve.

fleet signs the new URL with your SSH key, because machines accept a URL only from one of their
signers (fleet install --signers). Each machine tests the new URL first, and keeps the old one
if the plane does not respond there.

The steps are the same as for fleet rotate gate. In the first step, the plane gets a certificate
for both URLs, and this command connects to the new one. After the last step, the old URL only
redirects machines to the new one. A machine that was offline catches up automatically, as long
as the old URL still points to the plane.

The depot keeps its URL. If it uses the old host name too, fleet prints the steps to move it.

--abort signs the old URL again. After the rotation, other users must log in at the new URL; in
a team, fleet team use does this. If --timeout expires first, the exit code is 8.`,
		Flags:   command.JSONFlags(true).With(opts.flags("new `URL`, https://HOST[:PORT]")...),
		MaxArgs: -1,
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runURL(ctx, c, opts) }),
	}
}

func runURL(ctx context.Context, c *factory.Call, opts signedRotationOptions) error {
	if err := opts.check(c.Call, wire.MaterialURL); err != nil {
		return err
	}
	url, err := parseNewURL(opts)
	if err != nil {
		return err
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	warnOfOutdatedJoinFiles(ctx, c, plane, client, wire.MaterialURL, opts.rolloutOptions)
	formerURL := plane.URL()
	location, _ := c.Factory.DepotLocation() // commands that need the depot report the error

	quiet := silenceIfQuiet(c, opts.quiet)
	outcome, err := opts.run(ctx, quiet, plane, client, wire.MaterialURL, url)
	if err != nil {
		return err
	}

	autobackup.CopyAfterRotation(ctx, quiet, cmp.Or(outcome.MovedToURL, formerURL))
	if moved := depotURLAfterMove(location, formerURL, outcome.MovedToURL); moved != "" {
		c.Notef("the depot is still at %s; before you retire that name, move the depot too:", location.URL)
		c.Notef("  1. on the server: %s", command.Quote("sudo", "planed", "setup", "--depot-url", moved))
		c.Notef("     (if you run depotd yourself, change its --url instead)")
		c.Notef("  2. on this workstation: %s", command.Quote("fleet", "depot", "use", moved, "--pin", location.Pin))
		c.Notef("  3. have colleagues run fleet and follow its hint, give jobs new invitations, and let earlier orders finish")
	}
	return nil
}

// depotURLAfterMove returns the URL with which a built-in depot would follow the plane to its new host name. It returns "" if
// the depot does not depend on the former name. location can be nil, and "to" is empty if the plane has not moved.
func depotURLAfterMove(location *depot.Location, from, to string) string {
	if location == nil || location.Bucket != "" || to == "" {
		return ""
	}

	depotHost, port := planehost.SplitURL(location.URL)
	formerHost, _ := planehost.SplitURL(from)
	host, _ := planehost.SplitURL(to)
	if depotHost != formerHost || host == formerHost {
		return ""
	}
	return "https://" + net.JoinHostPort(host, strconv.Itoa(port))
}

// parseNewURL returns the normalized URL that --to names, or "" without that flag.
func parseNewURL(opts signedRotationOptions) (string, error) {
	if !opts.toFlagSet {
		return "", nil
	}
	url, err := wire.NormalizePlaneURL(opts.newURLOrRoot)
	if err != nil {
		return "", fault.Usagef("--to: %s", err)
	}
	return url, nil
}
