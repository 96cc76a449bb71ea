package depot

import (
	"context"
	"errors"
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
	"fleet.example/fleet/core/workstation/team"
)

type useOptions struct {
	locationOptions
	signKeyFile   string
	noCopy        bool
	onlyForRelays bool
}

func useCommand(b installenv.Build) *command.Command {
	opts := new(useOptions)
	return &command.Command{
		Name:      "use",
		ArgsUsage: "URL|s3://BUCKET[/PREFIX]",
		Summary:   "test a depot and select it for this workstation or your team",
		Help: `fleet allocates space in the depot, stores a small object and reads it back. If that works, all
later orders from this workstation upload their output there. The test does not check whether
your machines can reach the depot.

When an administrator changes the team's depot, fleet first copies the releases and batch records.
If you interrupt it before the switch, a rerun continues. If the copy fails, fleet switches anyway,
and prints the fleet depot copy-from command that finishes it. To follow a move that another
administrator has made, pass --no-copy.

The built-in depot requires --pin, and must know your login key. For a bucket, every command
reads AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the AWS profile. fleet does not store
these credentials, and machines never receive the secret key. fleet detects whether the bucket
supports POST policies or only presigned PUT.

In a bucket, old output is removed only by a lifecycle rule, which must not cover the team's
releases in PREFIX-kept/. fleet checks the bucket's rules and prints the correct rule if they
differ.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.url},
		Flags: command.JSONFlags(false).With(opts.flags()...).With(
			command.Bool(&opts.noCopy, "no-copy", "do not copy the releases, as when you leave a compromised depot"),
			command.Bool(&opts.onlyForRelays, "for-meetings", "on this workstation, use this built-in depot only for relayed connections, alongside a bucket"),
			command.String(&opts.signKeyFile, "sign-key", "", "sign with the SSH key in `FILE` instead of your login key"),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *useOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	location, err := opts.location(c.Getenv)
	if err != nil {
		return err
	}

	plane, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	key := factory.SigningKey(e.Call, plane, opts.signKeyFile)
	defer key.Close()

	if opts.onlyForRelays {
		return useForRelays(ctx, c, location, key)
	}

	d, err := c.Factory.OpenDepot(location)
	if err != nil {
		return err
	}
	defer d.Close()

	if err := testDepot(ctx, c, d, key); err != nil {
		return localstate.WrapDepotError(err)
	}
	if err := opts.switchAndMigrate(ctx, &depotMove{call: c, plane: plane, signingKey: key, to: location}); err != nil {
		return err
	}

	if bucket, isBucket := d.Storage.(*s3.Bucket); isBucket {
		for _, advice := range bucket.LifecycleAdvice(ctx) {
			c.Notef("fleet: warning: %s", advice)
		}
	}

	return printDepot(c, depotDoc{Location: location, Uploads: d.UploadMethod()})
}

// UseNewPin tests the built-in depot with its new key, and selects it for this workstation and the team. It copies nothing, because
// the depot still has its data.
func UseNewPin(ctx context.Context, c *factory.Call, location depot.Location) error {
	plane, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	key := factory.SigningKey(c, plane, "")
	defer key.Close()

	d, err := c.Factory.OpenDepot(location)
	if err != nil {
		return err
	}
	defer d.Close()

	if err := testDepot(ctx, c, d, key); err != nil {
		return localstate.WrapDepotError(err)
	}

	opts := useOptions{noCopy: true}
	return opts.switchAndMigrate(ctx, &depotMove{call: c, plane: plane, signingKey: key, to: location})
}

// switchAndMigrate selects m.to. If that moves the team, it brings the releases along.
func (opts *useOptions) switchAndMigrate(ctx context.Context, m *depotMove) error {
	c := m.call
	from, err := m.configuredDepot()
	if err != nil {
		return err
	}
	if from == nil || !m.mayChangeTeamDepot() {
		return saveDepotChoice(c, m.plane, m.to)
	}
	m.from = *from

	mode := m.plane.Team().Mode()
	copies := mode.HasChain() && !opts.noCopy // releases require a chain
	if isSameDepot(m.from, m.to) {
		if copies && m.from.URL != m.to.URL {
			c.Notef("hint: the pin is unchanged, so fleet copies nothing; if the previous depot has newer releases, run: %s", m.copyFromCommandLine())
		}
		return saveDepotChoice(c, m.plane, m.to)
	}

	usedGit := mode.HasChain() && !mode.InDepot()
	var copyErr error
	if mode.InDepot() && m.to.Bucket == "" {
		// Once the new depot has the team's directory, it serves the copies only to members. The exchange also shows
		// whether a colleague has already moved the team.
		copyErr = team.SyncDirectoryAt(ctx, factory.TeamDeps(c, m.plane, opts.signKeyFile), m.to)
		if now, _ := m.configuredDepot(); now != nil && *now == m.to {
			return saveDepotChoice(c, m.plane, m.to)
		}
	}

	triedPrevious := !m.plane.TeamChangeQueue().Has(localstate.DepotChange)
	if err := c.Factory.LastTeamSyncError(); triedPrevious && errors.Is(err, depot.ErrUnreachable) {
		copyErr = err // do not wait for it again
	}
	if copies && copyErr == nil {
		copyErr = m.copyReleasesAndRecords(ctx)
	}
	if ctx.Err() != nil {
		c.Notef("fleet: the depot was not changed; to continue, run the command again")
		return ctx.Err()
	}

	if err := saveDepotChoice(c, m.plane, m.to); err != nil {
		return err
	}
	m.saveChoiceForTeam(ctx)

	if copies && copyErr == nil { // a colleague may have published meanwhile
		copyErr = m.copyReleasesAndRecords(ctx)
	}
	if copies && copyErr != nil {
		m.warnOfUncopied(copyErr)
	}

	isAbandoned := opts.noCopy || errors.Is(copyErr, depot.ErrUnreachable)
	for _, note := range m.followUpNotes(isAbandoned, usedGit) {
		c.Notef("%s", note)
	}

	return ctx.Err()
}

// saveDepotChoice stores the choice for this workstation, and for the plane's team if it has one.
func saveDepotChoice(c *factory.Call, plane *localstate.Plane, location depot.Location) error {
	if err := c.Factory.Dirs.SaveDepot(location); err != nil {
		return err
	}
	return plane.TeamChangeQueue().Queue(localstate.DepotChange)
}

func useForRelays(ctx context.Context, c *factory.Call, location depot.Location, key batch.Key) error {
	if location.Bucket != "" {
		return fault.Usagef("--for-meetings needs a built-in depot, because a bucket cannot relay live connections")
	}
	if _, err := batch.ReserveRelays(ctx, batchcmd.NewStderrPrinter(c.Call), c.Factory.DepotClient(location), key, time.Now().Add(2*time.Hour)); err != nil {
		return err
	}
	if err := c.Factory.Dirs.SaveRelayDepot(&location); err != nil {
		return err
	}
	return printDepot(c, depotDoc{Location: location})
}

// testDepot checks a depot end to end: it reserves storage as a submission does, uploads an object as a machine does,
// and reads it back.
func testDepot(ctx context.Context, c *factory.Call, d *localstate.Depot, key batch.Key) error {
	if err := d.DetectUploadMethod(ctx, c.Factory.Dirs, true); err != nil {
		return err
	}

	// Ask for two hours, so that the reservation is still in the future if this clock is an hour behind the depot's.
	reservation, err := batch.ReserveDepotStorage(ctx, batchcmd.NewStderrPrinter(c.Call), d, key,
		depot.ReserveOptions{Until: time.Now().Add(2 * time.Hour), SlotLimitBytes: depot.MaxObjectBytes})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	object := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
	data, err := object.Seal([]string{d.DecryptionKey.PublicKey()}, nil, true)
	if err != nil {
		return err
	}

	grant, err := reservation.Grant(object.Slot, object.Stream)
	if err != nil {
		return err
	}

	writer := depot.NewSlotWriter(&grant, d.Route)
	defer writer.Close()

	if err := s3.RetryWhileBusy(ctx, func() error { return writer.Put(ctx, object, data) }); err != nil {
		return err
	}
	if writer.Put(ctx, depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}, data) == nil {
		return errors.New("the depot does not restrict a machine to its own objects")
	}
	if data, err = d.Get(ctx, object); err != nil {
		return err
	}

	_, _, err = object.Open(d.DecryptionKey, data)
	return err
}
