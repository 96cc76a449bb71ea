package host

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
)

type trustRemoveOptions struct {
	host        string
	destination destinationOptions
}

func trustRemoveCommand(b Build) *command.Command {
	opts := new(trustRemoveOptions)
	return &command.Command{
		Name:       "rm",
		Args:       "HOST",
		Summary:    "remove the pin of a host",
		Help:       "HOST is an SSH destination, or a host as fleet trust ls shows it.",
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.host},
		// A released version accepts the hidden flags and ignores them, so they must not become errors.
		Flags: slices.Concat(command.JSONFlags(false), opts.destination.sshFlags(), opts.destination.confirmFlags().Hidden()),
		Run:   withEnv(b, opts.run),
	}
}

// run removes a pin. The argument is an SSH destination, or a host as listed by `fleet trust ls`.
func (opts *trustRemoveOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if err := opts.destination.check(c); err != nil {
		return err
	}
	name, chain, _ := strings.Cut(opts.host, hostkey.Via)
	err := e.pins.Remove(ctx, hostkey.Place{Name: name, Chain: chain})
	if err == nil || fault.Of(err).Exit != fault.NotFound || chain != "" {
		return err
	}
	h, err := opts.destination.find(ctx, c, opts.host)
	if err != nil {
		return err
	}
	place, err := e.placeOf(ctx, h)
	if err != nil {
		return err
	}
	return e.pins.Remove(ctx, place)
}
