package team

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// Restore writes the files again that somebody has removed, reverted or replaced.
func Restore(ctx context.Context, c *command.Call, p *operator.Plane, signKey string) error {
	open := Edit
	if p.Team().Chained() { // the computer has the signed files, also the lists
		open = openEditor
	}
	editor, err := open(ctx, c, p, signKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	restored, err := editor.Restore()
	if restored > 0 && !c.WantsJSON() {
		c.Notef("restored %s in %s; commit that for your team", view.Count(restored, "file", "files"), p.Team().Dir)
	}
	return cmp.Or(err, editor.reread(ctx))
}

// ShareKey seals the private halves of the team's keys for the members' computers that lack them. With "again", it does so
// for all computers.
func ShareKey(ctx context.Context, c *command.Call, p *operator.Plane, again bool) error {
	if !p.Team().Chained() {
		return nil
	}
	editor, err := openEditor(ctx, c, p, "")
	if err != nil {
		return err
	}
	defer editor.Close()
	if editor.checkDecided() != nil { // a computer may have been removed
		return nil
	}
	sealed, err := editor.Seal(again)
	if sealed == 0 {
		return err
	}
	if !c.WantsJSON() {
		c.Notef("sealed the team's key for its computers in %s; commit that for your team", p.Team().Dir)
	}
	return cmp.Or(err, editor.reread(ctx))
}

// NoteEverything notes what this computer knows and the team does not.
func NoteEverything(p *operator.Plane) error {
	var changes []operator.TeamChange
	if p.Team().Settings == nil {
		changes = append(changes, operator.TeamChange{Kind: operator.ChangePlane}, operator.DepotChange)
	}
	unshared, err := p.Unshared()
	if err != nil {
		return err
	}
	return p.NoteForTeam(append(changes, unshared...)...)
}

// LearnAdmitted opens the addresses of the machines that were admitted in advance, and have joined since.
func LearnAdmitted(ctx context.Context, c *command.Call, p *operator.Plane) {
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
	opener := batch.NewFinder(p, client, ordering.Printer(c))
	for _, id := range ids {
		if err := opener.OpenAdmitted(ctx, id); err != nil {
			c.Notef("fleet: %s: %s", id, fault.Of(err).Msg)
		}
	}
}

// Save writes the noted changes into the team's directory.
func Save(ctx context.Context, c *command.Call, p *operator.Plane, signKey string) error {
	changes, err := p.TeamChanges()
	if err != nil || len(changes) == 0 {
		return err
	}
	editor, err := Edit(ctx, c, p, signKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	draft, err := newDraft(c, p, editor.Accepted)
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
	if written > 0 && !c.WantsJSON() {
		c.Notef("changed %s in %s; commit that for your team", view.Count(written, "entry", "entries"), p.Team().Dir)
	}
	editor.Close()
	return cmp.Or(p.DropTeamChanges(changes...), ShareKey(ctx, c, p, false))
}

// writeDraft writes the entries that differ from the accepted ones, and returns their number.
func writeDraft(editor *Editor, draft *draft) (written int, err error) {
	if editor.Accepted.NeedsAdmin(draft.settings) && editor.RequireAdmin() != nil {
		editor.call.Notef("fleet: only an administrator changes the team's plane or depot, so the team keeps its own")
		kept := cmp.Or(editor.Accepted.View.Settings, &teamdir.Settings{})
		logins := draft.settings.AuthorizedKeys
		draft.settings = *kept
		draft.settings.AuthorizedKeys = logins
	}
	var machines []teamdir.Machine
	for _, id := range slices.Sorted(maps.Keys(draft.machines)) {
		machines = append(machines, *draft.machines[id])
	}
	return editor.Change(draft.settings, machines)
}
