package rotate

import (
	"context"
	"fmt"
	"os"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/rotation"
)

// signedRotationOptions are the options of fleet rotate url and fleet rotate ca.
type signedRotationOptions struct {
	rolloutOptions
	newURLOrRoot       string
	confirmedPlaneURLs []string
	signKeyFile        string
}

func (o *signedRotationOptions) flags(toUsage string) command.Flags {
	return command.Flags{
		command.String(&o.newURLOrRoot, "to", "", toUsage).TrackSet(&o.toFlagSet),
		command.Strings(&o.confirmedPlaneURLs, "also", "confirm that `URL` also belongs to this plane; may be given more than once"),
		command.String(&o.signKeyFile, "key", "", keyring.FlagUsage+" (default: your login key)"),
	}.With(o.rolloutOptions.flags()...)
}

// check validates everything except the value of --to.
func (o signedRotationOptions) check(c *command.Call, kind string) error {
	if err := o.rolloutOptions.check(c, kind); err != nil {
		return err
	}
	if _, err := o.parseConfirmedURLs(); err != nil {
		return err
	}
	if o.signKeyFile == "" {
		return nil
	}

	if _, err := os.Stat(o.signKeyFile); err != nil {
		return fmt.Errorf("cannot read the key: %w", err)
	}

	return nil
}

// parseConfirmedURLs returns the normalized URLs from the --also flags.
func (o signedRotationOptions) parseConfirmedURLs() (urls []string, err error) {
	for _, text := range o.confirmedPlaneURLs {
		u, err := wire.NormalizePlaneURL(text)
		if err != nil {
			return nil, fault.Usagef("--also: %s", err)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// run rotates the plane's URL or root to the value "to", and prints the result.
func (o signedRotationOptions) run(
	ctx context.Context, c *factory.Call, plane *localstate.Plane, client *planeclient.Client, kind, to string,
) (rotation.Outcome, error) {
	req := o.request(c.Call, kind)
	req.To = to
	req.ConfirmedPlaneURLs, _ = o.parseConfirmedURLs() // check has reported the error

	deps := factory.RotationDeps(c, plane, client, o.signKeyFile)
	deps.CommandConfirming = func(urls []string) string {
		var also []command.RerunChange
		for _, url := range urls {
			also = append(also, command.WithExtraFlagValue("also", url))
		}
		return c.RerunCommand(also...)
	}
	return o.runAndPrint(ctx, c.Call, deps, req)
}
