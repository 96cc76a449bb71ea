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

// RestoreAcceptedFiles writes back the accepted files that someone deleted, reverted or overwrote in the team's directory.
func RestoreAcceptedFiles(ctx context.Context, deps Deps) error {
	if err := deps.Plane.Team().Mode().RequireWritable(); err != nil {
		return err
	}

	editor, err := OpenEditor(ctx, deps) // this workstation has the signed originals, so no signing key is needed
	if err != nil {
		return err
	}
	defer editor.Close()

	restored, err := editor.RestoreMissing()
	if restored > 0 && !deps.Quiet {
		deps.Notef("restored %s in %s%s", phrase.CountWithNoun(restored, "file", "files"), deps.Plane.Team().Dir,
			TextIfGit(deps.Plane.Team(), "; commit the change to share it with your team"))
	}

	return editor.rereadAfterWrite(ctx, err)
}

// ShareTeamKeys encrypts the team's private keys for the member workstations that do not have them yet. With "again", it
// does so for every workstation.
func ShareTeamKeys(ctx context.Context, deps Deps, again bool) error {
	if !deps.Plane.Team().Mode().HasChain() {
		return nil
	}

	editor, err := OpenEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if editor.checkListUnambiguous() != nil { // the member list is in doubt, and a workstation in it may have been removed
		return nil
	}

	sealed, err := editor.ShareTeamKeys(again)
	if sealed == 0 {
		return err
	}

	deps.remindToCommit("encrypted the team's key for its workstations in %s; commit the change to share it with your team", deps.Plane.Team().Dir)
	return editor.rereadAfterWrite(ctx, err)
}

// QueueUnsharedState queues, for SavePendingChanges, all the links, keys and settings that this workstation has and the
// team does not.
func QueueUnsharedState(p *localstate.Plane) error {
	var changes []localstate.TeamChange
	if p.Team().Settings == nil {
		changes = append(changes, localstate.TeamChange{Kind: localstate.ChangePlane}, localstate.DepotChange)
	}
	unshared, err := p.TeamChangeQueue().UnsharedLinksAndKeys()
	if err != nil {
		return err
	}
	return p.TeamChangeQueue().Queue(append(changes, unshared...)...)
}

// SavePendingChanges signs this workstation's pending changes (localstate.TeamChangeQueue), and writes them to the team's
// directory.
func SavePendingChanges(ctx context.Context, deps Deps) error {
	changes, err := deps.Plane.TeamChangeQueue().All()
	if err != nil || len(changes) == 0 {
		return err
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	draft, err := newDraft(deps, editor.Accepted)
	if err != nil {
		return err
	}

	for _, change := range changes {
		if err := draft.apply(ctx, change); err != nil {
			return err
		}
	}

	draft.applyProposedNames()
	written, writeErr := writeDraft(editor, draft)
	if err := editor.rereadAfterWrite(ctx, writeErr); err != nil {
		return err
	}
	if written > 0 {
		deps.remindToCommit("changed %s in %s; commit the change to share it with your team", phrase.CountWithNoun(written, "entry", "entries"), deps.Plane.Team().Dir)
	}

	editor.Close()
	if err := deps.Plane.TeamChangeQueue().Remove(changes...); err != nil {
		return err
	}

	return ShareTeamKeys(ctx, deps, false)
}

// writeDraft writes the entries that differ from the accepted ones, and returns their number.
func writeDraft(editor *Editor, draft *draft) (written int, err error) {
	if editor.Accepted.SettingsNeedAdmin(draft.settings) && editor.RequireAdmin() != nil {
		editor.deps.Notef("fleet: only an administrator can change the team's plane or depot, so the team's settings are unchanged")
		kept := cmp.Or(editor.Accepted.View.Settings, &teamdir.Settings{})
		logins := draft.settings.SyncAuthorizedKeys
		draft.settings = *kept
		draft.settings.SyncAuthorizedKeys = logins
	}

	var machines []teamdir.Machine
	for _, id := range slices.Sorted(maps.Keys(draft.machinesByID)) {
		machines = append(machines, *draft.machinesByID[id])
	}

	return editor.WriteChanges(draft.settings, machines)
}
