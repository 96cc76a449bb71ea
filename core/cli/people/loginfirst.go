package people

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/crypto/ssh"

	depotcli "fleet.example/fleet/core/cli/depot"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// The first login has four steps: the key, the plane, the depot and the team. Each can be repeated with the same key, so the
// same command finishes a login that was interrupted.

// offeredTeamDir is the directory in HOME that a login offers for a team.
const offeredTeamDir = "fleet-team"

// FirstLogin performs all four steps with the invitation from planed setup, without prompting. renew is the command
// that writes a new invitation on the server.
func FirstLogin(ctx context.Context, c *factory.Call, invite invitation.Invitation, key *keyring.Source, renew string) error {
	opts := &LoginOptions{key: key, invite: invite, createDefaultTeam: true, newInvitationCommand: renew}
	c.Factory.SelectPlane(invite.Servers.PlaneURL)
	me, err := opts.LogIn(ctx, c, invite.Servers.PlaneURL)
	if err != nil {
		return err
	}
	if !c.WantsJSON() {
		printLogin(c.Call, me)
	}
	return opts.setUpDepotAndTeam(ctx, c, invite.Servers.PlaneURL, invite.Servers)
}

// createSSHKey creates an SSH key for a user who has none, and returns it as keyring.OpenLoginKey does.
func createSSHKey(c *command.Call) (ssh.Signer, func(), error) {
	file, err := keyring.CreateDefaultKey(c)
	if err != nil {
		return nil, nil, err
	}
	c.Notef("created the SSH key %s; to add a passphrase, run: ssh-keygen -p -f %s", file, command.Quote(file))
	return keyring.OpenLoginKey(c, "--key", file, nil)
}

// explainSetupInviteError adds a hint to an error from logging in with the invitation from planed setup. "invited" can be nil.
func (opts *LoginOptions) explainSetupInviteError(err error, invited *invitation.Servers) error {
	if invited == nil {
		return err
	}

	f := fault.Of(localstate.WrapDepotError(err))
	renew := "for a new invitation, run on the server: " +
		cmp.Or(opts.newInvitationCommand, command.Quote("planed", "setup", "--url", invited.PlaneURL, "--new-invitation"))
	switch {
	case f.Code == wire.CodeUnauthorized:
		return f.WithHint("the invitation has expired, was used with another key, or was replaced\n%s", renew)
	case errors.Is(err, depot.ErrPinMismatch), errors.As(err, new(*depot.Refusal)):
		return f.WithHint("%s", renew)
	case f.ExitStatus == fault.Unreachable:
		return f.WithHint("check that the name resolves to the server and that its firewall allows the port; then run this command again")
	}

	return f
}

// setUpDepotAndTeam runs after a login. It selects the invitation's depot if "invited" is not nil, and creates a team if
// the user wants one.
func (opts *LoginOptions) setUpDepotAndTeam(ctx context.Context, c *factory.Call, url string, invited *invitation.Servers) error {
	f := c.Factory
	f.SelectPlane(url)
	p, err := f.Plane()
	if err != nil {
		return err
	}

	if invited != nil {
		if err := opts.useInvitedDepot(ctx, c, p, invited); err != nil {
			return err
		}
	}

	dir, err := opts.chooseNewTeamDir(ctx, c, p)
	if dir == "" || err != nil {
		return err
	}

	quiet := *c.Call // the lines below replace the notes about each entry
	quiet.JSON = true
	if err := team.InitOrResume(ctx, factory.TeamDeps(factory.CallOf(&quiet), p, ""), dir); err != nil || c.WantsJSON() {
		return err
	}

	state, err := c.Factory.Dirs.State()
	if err != nil {
		return err
	}

	c.Stdout.Printf("your team is in %s\n", dir)
	if advice := team.SecondAdminAdvice(p.Team(), p.Login().KeyFingerprint()); advice != "" {
		c.Notef("Machines accept orders only from the team's keys. While you are the only member, keep a backup of your SSH key, %s and %s.", dir, state)
		c.Notef("%s", advice)
	}

	c.Notef("To share the team, %srun: fleet team add NAME --key NAME.pub --admin --invite NAME.invite",
		team.TextIfGit(p.Team(), "commit its directory to git, and "))
	return nil
}

func (opts *LoginOptions) useInvitedDepot(ctx context.Context, c *factory.Call, p *localstate.Plane, invited *invitation.Servers) error {
	earlier, _ := c.Factory.Dirs.SavedDepotLocation() // the new choice replaces a damaged one
	chosen, err := depotcli.SetUpFromInvitation(ctx, c, p, invited)
	switch {
	case err != nil:
		return fmt.Errorf("you are logged in, but have no depot yet: %w", opts.explainSetupInviteError(err, invited))
	case c.WantsJSON():
	case !chosen:
		c.Notef("your team still uses its current depot; to switch, run: %s", command.Quote("fleet", "depot", "use", invited.DepotURL, "--pin", invited.DepotPin))
	case earlier != nil && earlier.URL != invited.DepotURL && p.Team() == nil:
		c.Stdout.Printf("using the depot %s in place of %s; your teams keep their own depots\n", invited.DepotURL, earlier.URL)
	default:
		c.Stdout.Printf("using the depot %s\n", invited.DepotURL)
	}

	return nil
}

// chooseNewTeamDir returns the directory of --new-team, or the one that the user agrees to, or "".
func (opts *LoginOptions) chooseNewTeamDir(ctx context.Context, c *factory.Call, p *localstate.Plane) (string, error) {
	switch v := p.Team(); {
	case opts.newTeamDir != "":
		return cmdflags.AbsTeamDir(c.Call, opts.newTeamDir)
	case v != nil && v.Settings == nil: // its start was interrupted
		return v.Dir, nil
	case v == nil && opts.createDefaultTeam:
		return defaultTeamDir(c, p)
	case v != nil || c.WantsJSON():
		return "", nil
	}

	if _, client, err := c.Factory.ConnectPlaneWithoutPrompt(); err == nil && team.MachinesHaveTeam(ctx, client) {
		c.Notef("The machines already belong to a team. If you are its only administrator, run: fleet team recover")
		return "", nil
	}

	dir, err := defaultTeamDir(c, p)
	if err != nil {
		return "", err
	}

	if c.Interactive() {
		agreed, err := c.Confirm(ctx, fmt.Sprintf("Releases and images require a team, even a team of one. Create it in %s (yes/no)? ", dir))
		if agreed || err != nil {
			return dir, err
		}
	}

	c.Notef("Releases and images require a team. To create one, run: fleet team init %s", command.Quote(dir))
	return "", nil
}

func defaultTeamDir(c *factory.Call, p *localstate.Plane) (string, error) {
	dir, err := filepath.Abs(filepath.Join(c.Getenv("HOME"), offeredTeamDir))
	if err != nil {
		return "", err
	}
	if team.BelongsToOtherPlane(c.Factory.Dirs, p, dir) {
		dir = p.SuggestOtherTeamDir(dir)
	}
	return dir, nil
}
