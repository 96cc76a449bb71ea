package teamcall

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
)

// Around is the function for command.App.Around. It lets each command read the team's directory, and saves what the
// command has changed there, also after a failure.
//
// If saving fails, Around only warns. The command has done its work, and the changes stay noted.
func Around(ctx context.Context, c *command.Call, run func(context.Context) error) error {
	ctx, teams := operator.WithTeams(ctx, readDirectory)
	teams.LogIn = logInAlone
	err := run(ctx)
	if changed := teams.Changed(); changed != nil {
		if saveErr := saveAfterCommand(ctx, c, changed); saveErr != nil && !isLearnedByJob(c, changed) {
			command.PrintError(c.Stderr.Messages(), "fleet", fault.Of(saveErr))
			c.Notef("fleet: the team's directory does not have this change yet; to try again, run: fleet team save")
		}
	}
	return err
}

// saveAfterCommand opens the plane again, because the command may have moved it to another URL or given it a new login.
func saveAfterCommand(ctx context.Context, c *command.Call, changed *operator.Plane) error {
	if changes, err := changed.TeamChanges(); err == nil && len(changes) == 0 {
		return nil
	}
	text := *c // the notes of Save are for a person, also if the command has printed JSON
	text.JSON = false
	text.JSONLines = false
	p, err := operator.PlaneAt(&text, changed.URL())
	if err != nil {
		return err
	}
	if p.Team() == nil {
		return errNoTeam(p)
	}
	return team.Save(ctx, Session(&text, p, ""))
}

// isLearnedByJob reports whether a job has only learned the keys of machines, as any order can teach them. A job usually
// cannot sign entries, and the first member who sees these keys records them.
func isLearnedByJob(c *command.Call, p *operator.Plane) bool {
	changes, err := p.TeamChanges()
	isChosen := func(change operator.TeamChange) bool {
		return change.Kind != operator.ChangeKey && change.Kind != operator.ChangeAddress
	}
	isJob := operator.GlobalsOf(c).TokenFile != "" || p.HasLimitedKey()
	return err == nil && isJob && p.Team().Chained() && !slices.ContainsFunc(changes, isChosen)
}

// SaveNow saves what the command has changed so far, for a command that goes on to rely on the signed entries.
func SaveNow(ctx context.Context, c *command.Call, p *operator.Plane) error {
	return saveAfterCommand(ctx, c, p)
}

// readDirectory implements operator.ReadTeam.
func readDirectory(ctx context.Context, c *command.Call, dir, pin string) error {
	return team.Read(ctx, operator.DirsOf(c.Getenv), dir, pin)
}
