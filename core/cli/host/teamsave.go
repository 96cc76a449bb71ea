package host

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"

	"fleet.example/fleet/core/cli/submit"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

type teamSaveOptions struct {
	all          bool
	discard      bool
	afterCommand bool
	signKey      string
}

func teamSaveCommand(b Build) *command.Command {
	opts := new(teamSaveOptions)
	return &command.Command{
		Name:    "save",
		Summary: "write the changes that the team's directory does not have yet",
		Help: `Commands save their changes by themselves. Use this command if that has failed, for example because
your key was not available. It also saves the addresses of machines that have joined with an
admission from this computer.`,
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.all, "all", "also write what only this computer knows, and the files that the directory has lost"),
			command.Bool(&opts.discard, "discard", "keep the changes on this computer, and do not save them"),
			command.Bool(&opts.afterCommand, "after-command", "").Hidden(),
			signKeyFlag(&opts.signKey),
		),
		Run: withEnv(b, opts.run),
	}
}

func (opts *teamSaveOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if opts.all && opts.discard {
		return fault.Usagef("--all and --discard exclude each other")
	}
	p, err := planeWithTeam(c)
	if err != nil {
		return err
	}
	if opts.afterCommand {
		return e.saveTeam(ctx, p, opts.signKey)
	}
	if opts.discard {
		changes, readErr := p.TeamChanges()
		err = cmp.Or(readErr, p.DropTeamChanges(changes...))
	} else {
		err = opts.save(ctx, e, p)
	}
	if err != nil {
		return err
	}
	return printTeam(c, p, "")
}

func (opts *teamSaveOptions) save(ctx context.Context, e *env, p *operator.Plane) error {
	if opts.all {
		if err := cmp.Or(opts.restore(ctx, e, p), noteEverything(p)); err != nil {
			return err
		}
	}
	learnAdmitted(ctx, e.call, p)
	if err := e.saveTeam(ctx, p, opts.signKey); err != nil {
		return err
	}
	return e.addComputer(ctx, p, opts.signKey)
}

// restore writes the entries again that somebody has removed, reverted or replaced.
func (opts *teamSaveOptions) restore(ctx context.Context, e *env, p *operator.Plane) error {
	editor, err := e.editTeam(ctx, p, opts.signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	restored, err := editor.Restore()
	if restored > 0 && !e.call.WantsJSON() {
		e.call.Notef("restored %s in %s; commit that for your team", view.Count(restored, "file", "files"), p.Team().Dir)
	}
	return cmp.Or(err, editor.reread(ctx))
}

// noteEverything notes what this computer knows and the team does not.
func noteEverything(p *operator.Plane) error {
	var changes []operator.TeamChange
	if p.Team().Settings == nil {
		changes = append(changes, operator.TeamChange{Kind: operator.ChangePlane}, depotChange)
	}
	unshared, err := p.Unshared()
	if err != nil {
		return err
	}
	return p.NoteForTeam(append(changes, unshared...)...)
}

// learnAdmitted opens the addresses of the machines that this computer has admitted in advance. Nobody else can.
func learnAdmitted(ctx context.Context, c *command.Call, p *operator.Plane) {
	ids := p.Admitted()
	if len(ids) == 0 {
		return
	}
	_, client, err := operator.Connect(c)
	if err != nil {
		c.Notef("fleet: cannot ask for the addresses of admitted machines: %s", fault.Of(err).Msg)
		return
	}
	defer client.Close()
	opener := submit.Submitter{Call: c, Plane: p, Client: client}
	for _, id := range ids {
		if err := opener.OpenAdmitted(ctx, fanout.Machine{ID: id}); err != nil {
			c.Notef("fleet: %s: %s", id, fault.Of(err).Msg)
		}
	}
}

// saveTeam writes the noted changes into the team's directory.
func (e *env) saveTeam(ctx context.Context, p *operator.Plane, signKey string) error {
	changes, err := p.TeamChanges()
	if err != nil || len(changes) == 0 {
		return err
	}
	editor, err := e.editTeam(ctx, p, signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	draft, err := e.newTeamDraft(p, editor.Accepted)
	if err != nil {
		return err
	}
	for _, change := range changes {
		if err := draft.apply(ctx, change); err != nil {
			return err
		}
	}
	written, writeErr := writeDraft(editor, draft)
	if err := cmp.Or(writeErr, editor.reread(ctx)); err != nil {
		return err
	}
	if written > 0 && !e.call.WantsJSON() {
		e.call.Notef("changed %s in %s; commit that for your team", view.Count(written, "file", "files"), p.Team().Dir)
	}
	return p.DropTeamChanges(changes...)
}

// writeDraft writes the entries that differ from the accepted ones, and returns their number.
func writeDraft(editor *teamEditor, draft *teamDraft) (written int, err error) {
	was := editor.Accepted
	if was.Settings == nil || !reflect.DeepEqual(was.Settings.Value, draft.settings) {
		if err := editor.Settings(draft.settings); err != nil {
			return written, err
		}
		written++
	}
	for _, id := range slices.Sorted(maps.Keys(draft.machines)) {
		m := draft.machines[id]
		known, exists := was.Machines[id]
		if reflect.DeepEqual(known.Value, *m) || m.Deleted && !exists {
			continue
		}
		if err := editor.Machine(*m); err != nil {
			return written, err
		}
		written++
	}
	return written, nil
}
