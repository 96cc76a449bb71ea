package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release/releasing"
)

type backOptions struct {
	name, signKey string
	dryRun        bool
	window        batch.Window
	selectOptions
	releasing.Following
}

func backCommand(via reach.Reach) *command.Command {
	opts := &backOptions{Following: releasing.Following{Many: true}}
	return &command.Command{
		Name:    "back",
		Args:    "NAME [MACHINE…|SELECTOR]",
		Summary: "publish the previous good version again",
		Help: `The machines of the latest version or promotion return to the good version before it. Other rings
stay as they are. With MACHINE or a selector, only those machines return. fleet asks for a
selection if another ring has a later version, or is the only ring that fails its health check.

The earlier version gets a new number, so the machines run it again, with its files, pacing and
window. In an upgraded team, each machine keeps its latest entry of --each. fleet never returns to
a version that was taken back, so a second command does not undo the first. It never steps over
an undecided version, and over a lost version only after a member has accepted the loss. Machines
that keep a lost version leave it only if you select them. From a held version, fleet returns to
the last one that is not held.

fleet follows the orders as fleet run does, and has the same output and exit codes.`,
		Min:        1,
		Max:        -1,
		Positional: []*string{&opts.name},
		Flags: command.JSONFlags(true).With(opts.flags()...).With(
			command.Bool(&opts.dryRun, "dry-run", "only say which machines would return to which version"),
			command.Bool(&opts.Detach, "detach", "print the ID of the batch and do not wait"),
			windowFlag(&opts.window),
			fanout.GroupFlag(&opts.Group),
			keyring.Flag(&opts.signKey),
		),
		Run: func(ctx context.Context, c *command.Call) error {
			if err := cmp.Or(fanout.CheckGroup(c, opts.Group), checkWindow(opts.window)); err != nil {
				return err
			}
			return withReleases(ctx, c, via, opts.signKey, c.Args[:1], func(o opened) error { return runBack(ctx, c, o, opts) })
		},
	}
}

func runBack(ctx context.Context, c *command.Call, o opened, opts *backOptions) error {
	r := o.book.Release(opts.name)
	if err := r.CheckExists(); err != nil {
		return err
	}
	typed, err := opts.selection(c.Args[1:])
	if err != nil {
		return err
	}
	way, err := r.PlanBack(typed)
	if err != nil {
		return err
	}
	if opts.dryRun && c.WantsJSON() {
		return c.Print(newChangeDoc(way.To.Mark(), true))
	}
	if opts.dryRun {
		_, err := c.Stdout.Printf("would publish %s again, for %s\n", way.To.Mark(), way.For)
		return err
	}
	if !c.WantsJSON() {
		c.Notef("publishing %s again, for %s", way.To.Mark(), way.For)
	}
	sent, err := o.book.Back(ctx, r, way, opts.window)
	if err != nil {
		return err
	}
	return releasing.Follow(ctx, o.client, o.book, sent, opts.Following)
}
