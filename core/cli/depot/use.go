package depot

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

type useOptions struct {
	url, pin, signKey string
	endpoint, region  string
	forRelays         bool
}

func useCommand(b installenv.Build) *command.Command {
	opts := new(useOptions)
	return &command.Command{
		Name:    "use",
		Args:    "URL|s3://BUCKET[/PREFIX]",
		Summary: "test a depot and select it for this workstation or your team",
		Help: `fleet allocates space in the depot, stores a small object and reads it back. If that works, all
later orders from this workstation upload their output there. The test does not check whether
your machines can reach the depot.

The built-in depot requires --pin, and must know your login key. For a bucket, every command
reads AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the AWS profile. fleet does not store
these credentials, and machines never receive the secret key. fleet detects whether the bucket
supports POST policies or only presigned PUT.

In a bucket, old output is removed only by a lifecycle rule, which must not cover the team's
releases in PREFIX-kept/. fleet checks the bucket's rules and prints the correct rule if they
differ.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.url},
		Flags: append(command.JSONFlags(false),
			command.String(&opts.pin, "pin", "", "accept only the certificate with this `PIN`, which fleet depot serve prints"),
			command.String(&opts.endpoint, "endpoint", "", "the https:// `URL` of the S3 server (default: AWS_ENDPOINT_URL, the profile's endpoint, or AWS)"),
			command.String(&opts.region, "region", "", "the bucket's `REGION` (default: AWS_REGION, the profile's region, or us-east-1)"),
			command.Bool(&opts.forRelays, "for-meetings", "on this workstation, use this built-in depot only for relayed connections, alongside a bucket"),
			command.String(&opts.signKey, "sign-key", "", "sign with the SSH key in `FILE` instead of your login key"),
		),
		Run: factory.Run(installenv.With(b, opts.run)),
	}
}

func (opts *useOptions) place(getenv func(string) string) (place depot.Location, err error) {
	if bucket, isBucket := strings.CutPrefix(opts.url, "s3://"); isBucket {
		return opts.bucket(bucket, getenv)
	}
	if opts.endpoint != "" || opts.region != "" {
		return place, fault.Usagef("--endpoint and --region need s3://BUCKET")
	}
	if place.URL, err = depot.ParseURL(opts.url); err != nil {
		return place, fault.Usagef("%w", err)
	}

	if place.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return place, fault.Usagef("cannot use --pin: %w", err).WithHint("fleet depot serve prints the pin when it starts")
	}

	return place, nil
}

// bucket returns the depot location for BUCKET[/PREFIX].
func (opts *useOptions) bucket(name string, getenv func(string) string) (place depot.Location, err error) {
	place.Bucket, place.Prefix, _ = strings.Cut(strings.TrimSuffix(name, "/"), "/")
	place.Region = cmp.Or(opts.region, s3.Region(getenv))
	plain, _ := regexp.MatchString(`^[\w-][\w.-]*(/[\w-][\w.-]*)*/?$`, name)
	if !plain {
		return place, fault.Usagef("the bucket name and each part of the prefix may contain only letters, digits, '.', '_' and '-'")
	}

	if place.URL, err = depot.ParseURL(cmp.Or(opts.endpoint, s3.Endpoint(getenv), "https://s3.amazonaws.com")); err != nil {
		if opts.endpoint == "" {
			return place, fault.Usagef("cannot use the endpoint from AWS_ENDPOINT_URL or the AWS profile: %w", err).
				WithHint("specify another endpoint with --endpoint")
		}
		return place, fault.Usagef("cannot use --endpoint: %w", err)
	}

	if opts.pin == "" {
		return place, nil
	}
	if place.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return place, fault.Usagef("cannot use --pin: %w", err)
	}

	return place, nil
}

func (opts *useOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	place, err := opts.place(c.Getenv)
	if err != nil {
		return err
	}

	plane, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	key := factory.SigningKey(e.Call, plane, opts.signKey)
	defer key.Close()

	if opts.forRelays {
		return useForRelays(ctx, c, place, key)
	}

	d, err := c.Factory.DepotAt(place)
	if err != nil {
		return err
	}
	defer d.Close()

	if err := testDepot(ctx, c, d, key); err != nil {
		return localstate.DepotFault(err)
	}
	if err := choose(c, plane, place); err != nil {
		return err
	}

	if bucket, isBucket := d.Storage.(*s3.Bucket); isBucket {
		for _, advice := range bucket.LifecycleAdvice(ctx) {
			c.Notef("fleet: warning: %s", advice)
		}
	}

	return printDepot(c, depotDoc{Location: place, Uploads: d.Uploads()})
}

// choose stores the choice for this workstation, and for the plane's team if it has one.
func choose(c *factory.Call, plane *localstate.Plane, place depot.Location) error {
	if err := c.Factory.Dirs.KeepDepot(place); err != nil {
		return err
	}
	return plane.Changes().Note(localstate.DepotChange)
}

func useForRelays(ctx context.Context, c *factory.Call, place depot.Location, key batch.Key) error {
	if place.Bucket != "" {
		return fault.Usagef("--for-meetings needs a built-in depot, because a bucket cannot relay live connections")
	}
	if _, err := batch.ReserveRelays(ctx, batchcmd.Printer(c.Call), c.Factory.DepotClient(place), key, time.Now().Add(2*time.Hour)); err != nil {
		return err
	}
	if err := c.Factory.Dirs.KeepRelayDepot(&place); err != nil {
		return err
	}
	return printDepot(c, depotDoc{Location: place})
}

// testDepot checks a depot end to end: it reserves storage as a submission does, uploads an object as a machine does,
// and reads it back.
func testDepot(ctx context.Context, c *factory.Call, d *localstate.Depot, key batch.Key) error {
	if err := d.LearnUploads(ctx, c.Factory.Dirs, true); err != nil {
		return err
	}

	// Ask for two hours, so that the reservation is still in the future if this clock is an hour behind the depot's.
	room, err := batch.Reserve(ctx, batchcmd.Printer(c.Call), d, key, depot.Need{Until: time.Now().Add(2 * time.Hour), LimitBytes: depot.MaxObject})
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

	grant, err := room.Grant(object.Slot, object.Stream)
	if err != nil {
		return err
	}

	writer := depot.NewWriter(&grant, d.Route)
	defer writer.Close()

	if err := s3.Retry(ctx, func() error { return writer.Put(ctx, object, data) }); err != nil {
		return err
	}
	if writer.Put(ctx, depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output}, data) == nil {
		return errors.New("the depot does not restrict a machine to its own objects")
	}
	if data, err = d.Get(ctx, object); err != nil {
		return err
	}

	_, _, err = object.Open(d.Key, data)
	return err
}
