package host

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/submit"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
)

type depotUseOptions struct {
	url, pin, signKey string
}

func depotUseCommand(b Build) *command.Command {
	opts := new(depotUseOptions)
	return &command.Command{
		Name:    "use",
		Args:    "URL",
		Summary: "test a depot and choose it for this computer",
		Help: `fleet makes room in the depot with your login key, stores a small object and reads it back. If
that works, all later orders from this computer upload their output there. The test cannot tell
whether your machines reach the depot.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.url},
		Flags: append(command.JSONFlags(false),
			command.String(&opts.pin, "pin", "", "accept only the certificate with this `PIN`, which fleet depot serve prints"),
			command.String(&opts.signKey, "sign-key", "", "sign with the SSH key in `FILE` instead of your login key"),
		),
		Run: withEnv(b, opts.run),
	}
}

func (opts *depotUseOptions) place() (place depot.Place, err error) {
	if place.URL, err = depot.ParseURL(opts.url); err != nil {
		return place, fault.Usagef("%w", err)
	}
	if place.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return place, fault.Usagef("cannot use --pin: %w", err).WithHint("fleet depot serve prints the pin when it starts")
	}
	return place, nil
}

func (opts *depotUseOptions) run(ctx context.Context, e *env, c *command.Call) error {
	place, err := opts.place()
	if err != nil {
		return err
	}
	plane, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	key := orderKey{env: e, plane: plane, file: opts.signKey}
	defer key.close()
	dirs := operator.DirsOf(c.Getenv)
	d, err := dirs.DepotAt(place)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := testDepot(ctx, c, d, &key); err != nil {
		return operator.DepotFault(err)
	}
	if err := dirs.KeepDepot(place); err != nil {
		return err
	}
	return printDepot(c, d)
}

// testDepot does what a submission, a machine and a reader do.
func testDepot(ctx context.Context, c *command.Call, d *operator.Depot, key submit.Key) error {
	// The depot accepts a clock that is an hour behind its own.
	room, err := submit.Reserve(ctx, c, d, key, time.Now().Add(2*time.Hour), depot.MaxObject)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	object := depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output}
	data, err := object.Seal([]string{d.Key.Reader()}, nil, true)
	if err != nil {
		return err
	}
	grant, err := room.Grant(object.Slot)
	if err != nil {
		return err
	}
	writer := depot.NewWriter(&grant, d.Route)
	defer writer.Close()
	if err := writer.Put(ctx, object, data); err != nil {
		return err
	}
	if data, err = d.Get(ctx, object); err != nil {
		return err
	}
	_, _, err = object.Open(d.Key, data)
	return err
}
