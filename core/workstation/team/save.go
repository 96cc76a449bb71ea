package team

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// Restore writes the entries again that somebody has removed, reverted or replaced.
func Restore(ctx context.Context, c *command.Call, p *operator.Plane, signKey string) error {
	editor, err := Edit(ctx, c, p, signKey)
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

// LearnAdmitted opens the addresses of the machines that this computer has admitted in advance. Nobody else can.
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
	opener := batch.Submitter{Call: c, Plane: p, Client: client}
	for _, id := range ids {
		if err := opener.OpenAdmitted(ctx, fanout.Machine{ID: id}); err != nil {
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
		c.Notef("changed %s in %s; commit that for your team", view.Count(written, "file", "files"), p.Team().Dir)
	}
	return p.DropTeamChanges(changes...)
}

// writeDraft writes the entries that differ from the accepted ones, and returns their number.
func writeDraft(editor *Editor, draft *draft) (written int, err error) {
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
