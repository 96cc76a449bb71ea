package team

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Restore writes back the accepted files that someone deleted, reverted or overwrote in the team's directory.
func Restore(ctx context.Context, s Session) error {
	open := Edit
	if s.Plane.Team().Mode().HasChain() { // this workstation has the signed originals, so no signing key is needed
		open = OpenEditor
	}

	editor, err := open(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()

	restored, err := editor.Restore()
	if restored > 0 && !s.Quiet {
		s.Notef("restored %s in %s%s", phrase.Count(restored, "file", "files"), s.Plane.Team().Dir,
			WithGit(s.Plane.Team(), "; commit the change to share it with your team"))
	}

	return editor.finishWrite(ctx, err)
}

// ShareKey encrypts the team's private keys for the member workstations that do not have them yet. With "again", it
// does so for every workstation.
func ShareKey(ctx context.Context, s Session, again bool) error {
	if !s.Plane.Team().Mode().HasChain() {
		return nil
	}

	editor, err := OpenEditor(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()

	if editor.checkDecided() != nil { // the member list is in doubt, and a workstation in it may have been removed
		return nil
	}

	sealed, err := editor.Seal(again)
	if sealed == 0 {
		return err
	}

	s.noteToCommit("encrypted the team's key for its workstations in %s; commit the change to share it with your team", s.Plane.Team().Dir)
	return editor.finishWrite(ctx, err)
}

// NoteEverything queues, for Save, all the links, keys and settings that this workstation has and the team does not.
func NoteEverything(p *localstate.Plane) error {
	var changes []localstate.TeamChange
	if p.Team().Settings == nil {
		changes = append(changes, localstate.TeamChange{Kind: localstate.ChangePlane}, localstate.DepotChange)
	}
	unshared, err := p.Changes().Unshared()
	if err != nil {
		return err
	}
	return p.Changes().Note(append(changes, unshared...)...)
}

// Save signs this workstation's pending changes (localstate.Changes), and writes them to the team's directory.
func Save(ctx context.Context, s Session) error {
	changes, err := s.Plane.Changes().All()
	if err != nil || len(changes) == 0 {
		return err
	}

	editor, err := Edit(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()

	draft, err := newDraft(s, editor.Accepted)
	if err != nil {
		return err
	}

	for _, change := range changes {
		if err := draft.apply(ctx, change); err != nil {
			return err
		}
	}

	draft.resolveNames()
	written, writeErr := writeDraft(editor, draft)
	if err := editor.finishWrite(ctx, writeErr); err != nil {
		return err
	}
	if written > 0 {
		s.noteToCommit("changed %s in %s; commit the change to share it with your team", phrase.Count(written, "entry", "entries"), s.Plane.Team().Dir)
	}

	editor.Close()
	if err := s.Plane.Changes().Drop(changes...); err != nil {
		return err
	}

	return ShareKey(ctx, s, false)
}

// writeDraft writes the entries that differ from the accepted ones, and returns their number.
func writeDraft(editor *Editor, draft *draft) (written int, err error) {
	if editor.Accepted.NeedsAdmin(draft.settings) && editor.RequireAdmin() != nil {
		editor.session.Notef("fleet: only an administrator can change the team's plane or depot, so the team's settings are unchanged")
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
