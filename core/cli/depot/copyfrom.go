package depot

import (
	"context"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
)

type copyFromOptions struct {
	locationOptions
	signKeyFile string
}

func copyFromCommand() *command.Command {
	opts := new(copyFromOptions)
	return command.WithJSONDone(&command.Command{
		Name:      "copy-from",
		ArgsUsage: "URL|s3://BUCKET[/PREFIX]",
		Summary:   "copy the team's releases from a previous depot",
		Help: `fleet depot use normally copies the releases. Run this command if that copy failed or was
skipped, or if a job published to the previous depot afterward. Name the previous depot as you
would for fleet depot use. You need a key with full access.

fleet copies the releases, plugins and batch records that the current depot is missing. It never
overwrites or deletes anything, so you can interrupt and repeat the command. A release that you
removed after the move can reappear; remove it again with fleet release rm.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.url},
		Flags:      opts.flags().With(keyring.SignKeyFlag(&opts.signKeyFile)),
		Run:        factory.AdaptRun(opts.run),
	})
}

func (opts *copyFromOptions) run(ctx context.Context, c *factory.Call) error {
	from, err := opts.location(c.Getenv)
	if err != nil {
		return err
	}

	plane, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}
	if err := plane.Team().Mode().RequireChain("a release"); err != nil {
		return err
	}

	to, err := c.Factory.DepotLocation()
	switch {
	case err != nil:
		return err
	case to == nil:
		return fault.New(fault.NotFound, wire.CodeNotFound, "no depot is configured").WithHint("fleet help depot")
	case *to == from:
		return fault.Usagef("%s is the current depot; name the previous one", opts.url)
	}

	key := factory.SigningKey(c, plane, opts.signKeyFile)
	defer key.Close()

	m := &depotMove{call: c, plane: plane, signingKey: key, from: from, to: *to}
	if err := m.copyReleasesAndRecords(ctx); err != nil {
		return err
	}
	if len(m.lastCopyResult.CompletedReleases) == 0 {
		c.Notef("no releases to copy from %s", opts.url)
	}

	return nil
}
