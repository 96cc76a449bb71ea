package host

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

type teamUseOptions struct {
	dir   string
	ssh   sshconfig.Flags
	login loginOptions
}

func teamUseCommand(b Build) *command.Command {
	opts := new(teamUseOptions)
	return &command.Command{
		Name:    "use",
		Args:    "DIR",
		Summary: "work with the machines of the team in DIR",
		Help: `A computer confirms a team once, by the fingerprint of an administrator's key. Get it from the
administrator and not from the directory, and give it with --team-admin. On a terminal, fleet can
also show the fingerprint and ask.

fleet logs you in if necessary, also after the team's plane has moved or has a new root. If you are a member, it adds this computer's public key for output
to the directory; commit that. From then on, every command reads DIR in place.

A script needs no fleet team use. It sets FLEET_TEAM and FLEET_TEAM_ADMIN.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.dir},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.login.keyFile, "key", "", ask.KeyUsage),
			command.String(&opts.login.inviteFile, "invite-file", "", "`FILE` with your invitation to the plane, if you have never logged in"),
			command.Strings(&opts.ssh.Identities, "i", "identity `FILE` for the team's machines; may be given more than once"),
			command.String(&opts.ssh.ConfigFile, "F", "", "ssh configuration `FILE` for the team's machines"),
		),
		Run: withEnv(b, opts.run),
	}
}

func (opts *teamUseOptions) run(ctx context.Context, e *env, c *command.Call) error {
	dir, err := operator.TeamDir(c, opts.dir)
	if err != nil {
		return err
	}
	v, err := confirmTeam(ctx, e, dir)
	if err != nil {
		return err
	}
	operator.NoteTeamProblems(c, v)
	p, err := opts.openPlane(ctx, e, v)
	if err != nil {
		return err
	}
	earlier := earlierChoice(e, v)
	err = p.ChooseTeam(c, v, func(choice *operator.TeamChoice) {
		if choice.Team == "" { // the plane may have moved
			choice.SSHArgs = earlier.SSHArgs
			choice.Allowed = earlier.Allowed
		}
		choice.Dir = dir
		if args := opts.ssh.Absolute().Args(); len(args) > 0 {
			choice.SSHArgs = args
		}
	})
	if err != nil {
		return err
	}
	if err := e.dirs.SetDefaultPlane(p.URL()); err != nil {
		return err
	}
	next := ""
	switch _, key := v.Holder(p.Key()); {
	case p.Key() == "":
	case key == nil:
		next = "Your key " + p.Key() + " is not in the team, so machines refuse your orders. Ask an administrator to add it, and then run this command again."
	case !key.Limited && !v.Behind:
		if err := e.addComputer(ctx, p, ""); err != nil {
			return err
		}
	}
	return printTeam(c, p, next)
}

// confirmTeam reads a directory, and has the person confirm its team if it is new to this computer.
func confirmTeam(ctx context.Context, e *env, dir string) (*team.View, error) {
	c := e.call
	admin := strings.TrimSuffix(operator.GlobalsOf(c).TeamAdmin, "=")
	if admin != "" {
		if err := hostkey.CheckFingerprint(admin); err != nil {
			return nil, err
		}
	}
	origin, err := identifyTeam(dir)
	if err != nil {
		return nil, err
	}
	if err := checkOneTeam(e, nil, dir, origin.Team); err != nil {
		return nil, err
	}
	accepted, err := acceptTeam(ctx, e.dirs, origin.Team, dir, admin)
	if codeOf(err) == codeTeamUnconfirmed && c.Interactive() && !c.WantsJSON() {
		if err := askAboutAdmin(ctx, c, origin); err != nil {
			return nil, err
		}
		accepted, err = acceptTeam(ctx, e.dirs, origin.Team, dir, origin.Fingerprint)
	}
	if err != nil {
		return nil, err
	}
	return &accepted.View, nil
}

func askAboutAdmin(ctx context.Context, c *command.Call, origin directory.Origin) error {
	c.Notef("The directory says that %s started the team, with the key %s.", origin.Admin, origin.Fingerprint)
	agreed, err := c.Confirm(ctx, "Do you know this fingerprint from another source (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, codeTeamUnconfirmed, "the team was not confirmed")
}

// checkOneTeam refuses a directory or a plane that this computer knows with a team other than "id". p can be nil.
func checkOneTeam(e *env, p *operator.Plane, dir, id string) error {
	dirs := []string{dir}
	if p != nil {
		choice, err := p.TeamChoice()
		if err != nil {
			return err
		}
		dirs = append(dirs, choice.Dir)
	}
	for _, dir := range slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" }) {
		known, err := e.dirs.TeamAt(dir)
		if err != nil {
			return err
		}
		if known != nil && known.List.Team != id {
			return fault.New(fault.Refused, "other_team", "this computer already uses another team, in %s", dir).
				WithHint("if you have left that team, run: fleet team forget %s", command.Quote(dir))
		}
	}
	return nil
}

// openPlane returns the team's plane. It logs the person in, unless there is a session or a token.
func (opts *teamUseOptions) openPlane(ctx context.Context, e *env, v *team.View) (*operator.Plane, error) {
	globals := operator.GlobalsOf(e.call)
	p, err := operator.OpenTeamPlane(e.call, globals, v)
	if err != nil {
		return nil, err
	}
	if err := checkOneTeam(e, p, v.Dir, v.List.Team); err != nil {
		return nil, err
	}
	if globals.TokenFile != "" {
		return p, nil
	}
	if p.URL() == v.Settings.Plane && !p.HasPin(v.Settings.Pin) { // the plane has a new root
		opts.login.pin = v.Settings.Pin
	}
	if opts.login == (loginOptions{}) && hasSession(ctx, p) {
		return p, nil
	}
	if _, err := opts.login.logIn(ctx, e, e.call, p.URL()); err != nil {
		return nil, err
	}
	return e.dirs.OpenPlane(p.URL())
}

// hasSession reports whether the person's session is valid. If the plane does not answer, a stored session counts.
func hasSession(ctx context.Context, p *operator.Plane) bool {
	token, err := p.Session()
	if err != nil {
		return false
	}
	client, err := planeclient.New(planeclient.Options{URL: p.URL(), RootsPEM: p.RootsPEM(), Token: token})
	if err != nil {
		return false
	}
	defer client.Close()
	_, err = client.Whoami(ctx)
	return err == nil || fault.Of(err).Exit != fault.NeedPerson
}

// earlierChoice returns what the person decided about a team at any URL of its plane.
func earlierChoice(e *env, v *team.View) (choice operator.TeamChoice) {
	planes, _ := e.dirs.PlanesOfTeam(v.Dir, v) // the person can decide again
	for _, p := range planes {
		if other, err := p.TeamChoice(); err == nil && len(other.SSHArgs)+len(other.Allowed) > 0 {
			choice = other
		}
	}
	return choice
}

// addComputer lets this computer read the output of the team's orders.
func (e *env) addComputer(ctx context.Context, p *operator.Plane, signKey string) error {
	key, err := e.dirs.DepotKey()
	if err != nil {
		return err
	}
	v := p.Team()
	has := func(person team.Person) bool {
		return slices.Contains(person.Readers, key.Reader()) && directory.HasComputer(v.Dir, person.Name, key.Reader())
	}
	if slices.ContainsFunc(v.People, has) {
		return nil
	}
	editor, err := e.editTeam(ctx, p, signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	if err := editor.Add(editor.me.Name, team.KindComputer, key.Reader()); err != nil {
		return err
	}
	if !e.call.WantsJSON() {
		e.call.Notef("added this computer to %s; commit that, so that it can read the output of your colleagues' orders", filepath.Join(p.Team().Dir, team.PeopleDir, editor.me.Name))
	}
	return editor.reread(ctx)
}
