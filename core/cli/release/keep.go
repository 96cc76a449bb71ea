package release

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release"
)

func keepCommand(via reach.Reach) *command.Command {
	opts := new(changeOptions)
	return &command.Command{
		Name:    "keep",
		Args:    "NAME",
		Summary: "accept a release whose publisher has lost the right to it",
		Help: `If the team removes or narrows a key, the versions that this key has published are held: no member
signs further orders for them. An administrator lifts that with this command, which shows each
held version and then signs it. If you doubt the version, use fleet release back instead.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.name},
		Flags:      opts.flags(),
		Run: func(ctx context.Context, c *command.Call) error {
			return withReleases(ctx, c, via, opts.signKey, func(o opened) error { return runKeep(ctx, c, o.book, opts) })
		},
	}
}

func runKeep(ctx context.Context, c *command.Call, book *release.Book, opts *changeOptions) error {
	r := book.Release(opts.name)
	if err := r.CheckExists(); err != nil {
		return err
	}
	reasons, err := book.WhyHeld(r)
	if err != nil {
		return err
	}
	result := r.Name + " is not held"
	if len(reasons) > 0 {
		for _, reason := range reasons {
			c.Notef("%s", reason)
		}
		if err := c.Agree(ctx, opts.yes, fmt.Sprintf("Keep %s, and sign for it (yes/no)? ", r.Name)); err != nil {
			return err
		}
		if err := book.Keep(ctx, r); err != nil {
			return err
		}
		result = "kept " + r.Name + "; to leave the orders that machines lack: fleet release sync"
	}
	if c.WantsJSON() {
		return c.Print(newChangeDoc(r.Mark(), false))
	}
	_, err = c.Stdout.Printf("%s\n", result)
	return err
}
