package release

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release/releasing"
)

type backOptions struct {
	name, signKey string
	dryRun        bool
	releasing.Following
}

func backCommand(via reach.Reach) *command.Command {
	opts := &backOptions{Following: releasing.Following{Many: true}}
	return &command.Command{
		Name:    "back",
		Args:    "NAME",
		Summary: "publish the previous good version again",
		Help: `If the latest version is not good, fleet returns to the last good one. Otherwise it returns to the
good one before it. The version gets a new number, so every machine of the release runs it again,
with the files, the entries and the pacing that it had. fleet never returns to a version that was
taken back, so a second command does not undo the first one.

fleet follows the orders as fleet run does, and has the same output and exit codes.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.name},
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.dryRun, "dry-run", "only say which version that is"),
			command.Bool(&opts.Detach, "detach", "print the ID of the batch and do not wait"),
			fanout.GroupFlag(&opts.Group),
			keyring.Flag(&opts.signKey),
		),
		Run: func(ctx context.Context, c *command.Call) error {
			if err := fanout.CheckGroup(c, opts.Group); err != nil {
				return err
			}
			return withReleases(ctx, c, via, opts.signKey, func(o opened) error { return runBack(ctx, c, o, opts) })
		},
	}
}

func runBack(ctx context.Context, c *command.Call, o opened, opts *backOptions) error {
	r := o.book.Release(opts.name)
	if err := r.CheckExists(); err != nil {
		return err
	}
	previous, err := r.Previous()
	if err != nil {
		return err
	}
	if r.HasUnknownAfter(previous) {
		c.Notef("fleet: skipping the versions of %s whose keys this computer does not know", r.Name)
	}
	if opts.dryRun && c.WantsJSON() {
		return c.Print(newChangeDoc(previous.Mark(), true))
	}
	if opts.dryRun {
		_, err := c.Stdout.Printf("would publish %s again, for %s\n", previous.Mark(), previous.Selection())
		return err
	}
	if !c.WantsJSON() {
		c.Notef("publishing %s again, for %s", previous.Mark(), previous.Selection())
	}
	sent, err := o.book.Back(ctx, r, previous)
	if err != nil {
		return err
	}
	return releasing.Follow(ctx, o.client, o.book, sent, opts.Following)
}
