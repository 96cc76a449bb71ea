package team

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type recoverOptions struct {
	depotURL, depotPin string
	teamID             string
	keyFile            string
}

func recoverCommand() *command.Command {
	opts := new(recoverOptions)
	return &command.Command{
		Name:      "recover",
		ArgsUsage: "[URL]",
		Summary:   "recover your team on a new workstation, as its only administrator",
		Help: `fleet downloads the backup made by fleet team backup from the depot at URL, and decrypts it with
your private key file. It then fetches the team, logs you in, and adds this workstation. Without
URL, it uses the depot set by fleet depot use. On the server, journalctl -u depotd shows the URL
and the pin.

If your key has a passphrase, load it into the ssh-agent first. fleet still asks for the
passphrase, because an ssh-agent cannot decrypt. If recovery is interrupted, run the same
command again.

If the team has another administrator, ask them for an invitation instead.`,
		MaxArgs:    1,
		Positional: []*string{&opts.depotURL},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.depotPin, "pin", "", "the `PIN` of the depot"),
			command.String(&opts.keyFile, "key", "", "your private key `FILE` (default: as for fleet login)"),
			command.String(&opts.teamID, "id", "", "the team's `ID`, if you have several teams in the depot"),
		),
		SkipsSetup: true,
		Run:        factory.AdaptRun(opts.run),
	}
}

func (opts *recoverOptions) run(ctx context.Context, c *factory.Call) error {
	f := c.Factory
	f.MarkHintPlaneUnknown()
	recovery, v, err := opts.fetchDirectory(ctx, c)
	if err != nil {
		return err
	}

	use := useOptions{login: people.LoginOptions{KeyFile: opts.keyFile}}
	p, err := use.openPlaneAndLogIn(ctx, c, v)
	if err != nil {
		return err
	}

	err = f.UpdateTeamSettings(p, v, func(choice *localstate.TeamSettings) {
		choice.Dir = v.Dir
		if opts.keyFile != "" {
			choice.PersonalSSHArgs = sshconfig.Flags{IdentityFiles: []string{opts.keyFile}}.WithAbsolutePaths().Args()
		}
	})
	if err != nil {
		return err
	}

	if err := f.Dirs.SetDefaultPlane(p.URL()); err != nil {
		return err
	}
	if err := recovery.Join(ctx, factory.TeamDeps(c, p, "")); err != nil {
		return err
	}

	return uploadAndPrintSummary(c, p, "The team is recovered on this workstation. If someone else may have your old workstation, do not use replace-key; see: fleet help team stolen")
}

// fetchDirectory gets the team's directory. It needs no login.
func (opts *recoverOptions) fetchDirectory(ctx context.Context, c *factory.Call) (*team.Recovery, *teamdir.View, error) {
	f := c.Factory
	at, err := opts.depotLocation(f)
	if err != nil {
		return nil, nil, err
	}

	known, _ := f.Dirs.OpenPlane("") // it only helps to choose among several keys
	known = cmp.Or(known, new(localstate.Plane))
	signer, done, err := keyring.OpenLoginKey(c.Call, "--key", opts.keyFile, known)
	if err != nil {
		return nil, nil, err
	}

	done()
	session := factory.TeamDeps(c, known, opts.keyFile)
	session.Plane = nil

	recovery, err := team.FindKeyBackup(ctx, session, at, opts.teamID)
	if err != nil {
		return nil, nil, err
	}

	identity, err := keyring.AgeIdentityFor(c.Call, signer.PublicKey(), opts.keyFile, known.Login().KeyFile())
	if err != nil {
		return nil, nil, err
	}

	v, err := recovery.DecryptAndFetchTeam(ctx, session, identity)
	return recovery, v, err
}

func (opts *recoverOptions) depotLocation(f *factory.Factory) (at depot.Location, err error) {
	findPin := remedy.Inspect("on the server, journalctl -u depotd shows the depot's URL and pin")
	if opts.depotURL == "" {
		chosen, err := f.DepotLocation()
		if err != nil {
			return at, err
		}
		if chosen == nil || chosen.Bucket != "" || opts.depotPin != "" {
			return at, fault.Usagef("the URL of the built-in depot is missing").WithSteps(findPin)
		}
		return *chosen, nil
	}

	if at.URL, err = depot.ParseURL(opts.depotURL); err != nil {
		return at, fault.Usagef("%w", err)
	}
	if at.Pin, err = depot.ParsePin(opts.depotPin); err != nil {
		return at, fault.Usagef("cannot use --pin: %w", err).WithSteps(findPin)
	}

	return at, nil
}
