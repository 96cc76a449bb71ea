package ask

import (
	"bytes"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/operator"
)

// WithTeams returns the function for command.App.Around. It lets each command read the team's directory, and saves what
// the command has changed there, also after a failure.
func WithTeams(read operator.ReadTeam) func(context.Context, *command.Call, func(context.Context) error) error {
	return func(ctx context.Context, c *command.Call, run func(context.Context) error) error {
		ctx, teams := operator.WithTeams(ctx, read)
		err := run(ctx)
		if plane := teams.Changed(); plane != nil {
			saveChanges(ctx, c, plane)
		}
		return err
	}
}

// saveChanges only warns if it fails. The command has done its work, and the changes stay noted.
func saveChanges(ctx context.Context, c *command.Call, plane *operator.Plane) {
	if changes, err := plane.TeamChanges(); err == nil && len(changes) == 0 {
		return
	}
	args := []string{"team", "save", "--after-command", "--plane", plane.URL()}
	if dir := operator.GlobalsOf(c).Team; dir != "" {
		args = append(args, "--team", c.File(dir))
	}
	_, exit, err := RunHost(ctx, nil, c.Stderr.Raw(), args...)
	if err != nil {
		c.Notef("fleet: %s", fault.Of(err).Msg)
	}
	if exit != 0 || err != nil {
		c.Notef("fleet: the team's directory does not have this change yet; to try again, run: fleet team save")
	}
}

// ReadTeam implements operator.ReadTeam for a program that cannot verify signatures itself.
func ReadTeam(ctx context.Context, _ *command.Call, dir, admin string) error {
	var errOut bytes.Buffer
	_, exit, err := RunHost(ctx, nil, &errOut, "team", "read", "--json", "--team-admin="+admin, "--", dir)
	if exit != 0 {
		return hostError(exit, errOut.Bytes(), "team_invalid", "cannot read the team's directory")
	}
	return err
}
