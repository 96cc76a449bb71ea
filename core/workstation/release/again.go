package release

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
	"fleet.example/fleet/core/workstation/view"
)

// prepareAgain limits a Sync to the machines of --again, and first gives them their new entries.
func (b *Book) prepareAgain(ctx context.Context, r *history.Release, opts *Sync) error {
	machines, err := planner.ChooseAgain(r, *opts.Again, opts.Each != "")
	if err != nil {
		return err
	}
	opts.Only = map[string]bool{}
	for _, m := range machines {
		opts.Only[m.ID] = true
	}
	if opts.Each != "" {
		if err := b.replaceEntries(ctx, r, machines, *opts); err != nil {
			return err
		}
	}
	for _, m := range machines {
		if m.Lost {
			b.client.Progress.Notef("%s gets its entry only with its next version, because the depot has lost %s", m.DisplayName(), view.Clean(m.Has.String()))
		}
	}
	return nil
}

// replaceEntries stores new entries for these machines. They form a revision, so that fleet notices if the depot hides them.
func (b *Book) replaceEntries(ctx context.Context, r *history.Release, machines []planner.MachineState, opts Sync) error {
	first := machines[0].Target
	entries := map[string]storage.Entry{}
	var changed, same []string
	for _, m := range machines {
		if m.Target.Entries == 0 {
			return planner.ErrNoEntries(m.Target)
		}
		name, err := opts.Each.Choose(m.Name, m.Labels)
		if err != nil {
			return fmt.Errorf("%s: %w", m.DisplayName(), err)
		}
		archive, err := opts.Each.Archive(name, first.EachName)
		if err != nil {
			return fmt.Errorf("%s: %w", m.DisplayName(), err)
		}
		entries[name] = storage.Entry{Archive: archive, Digest: rand.Text()}
		current, _ := b.sender.entryOf(ctx, r, m.Target, m.Name) // an entry that cannot be read counts as changed
		keepsOwn := current.name == m.Name && name != m.Name
		if keepsOwn || (current.archive != nil && batch.SameEntry(current.archive, archive)) {
			same = append(same, m.Name) // it still goes into the revision, because the machine may have another entry than the depot
		} else {
			changed = append(changed, m.Name)
		}
	}
	selection := b.selectForEntries(r, slices.Concat(changed, same), entries)
	if err := b.storeNewEntries(ctx, r, first, replacement{machines: selection, entries: entries}); err != nil {
		return err
	}
	verb := "replaced"
	if b.client.DryRun {
		verb = "would replace"
	}
	b.noteEntries(r, verb, changed, same)
	return nil
}

// replacement is the content of a revision that only gives some machines other entries.
type replacement struct {
	machines   history.Selection
	entries    map[string]storage.Entry
	copiedFrom int64 // see MemberFields
}

// storeNewEntries adds such a revision. A dry run stores nothing.
func (b *Book) storeNewEntries(ctx context.Context, r *history.Release, v *history.Revision, content replacement) error {
	work := &history.Body{Work: orderspec.Work{Argv: []wire.Exact{"true"}}, Machines: content.machines}
	revision, err := b.sender.newVersion(ctx, r, v.Version, work)
	if err != nil {
		return err
	}
	revision.NewEntries = true
	revision.CopiedFrom = content.copiedFrom
	revision.State = history.Good
	revision.SetID = history.SetID{Entries: revision.Number, EachName: v.EachName, EntriesBy: revision.Signer}
	set := b.sender.entriesOf(r, revision)
	set.ByName, set.Added = content.entries, maps.Clone(content.entries)
	if b.client.DryRun {
		r.Revisions = slices.Insert(r.Revisions, 0, revision)
		return nil
	}
	if err := b.sender.storeParts(ctx, r, revision, nil); err != nil {
		return err
	}
	return b.sender.storeDocument(ctx, r, revision)
}

func (b *Book) noteEntries(r *history.Release, verb string, changed, same []string) {
	if len(changed) > 0 {
		b.client.Progress.Notef("%s the entries of %s in %s", verb, view.Names(changed), r.Name)
	}
	if len(same) > 0 {
		b.client.Progress.Notef("the entries of %s in %s are the same as before", view.Names(same), r.Name)
	}
}
