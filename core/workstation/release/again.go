package release

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/view"
)

// prepareAgain limits a Sync to the machines of --again, and first gives them their new entries.
func (b *Book) prepareAgain(ctx context.Context, r *Release, opts *Sync) error {
	machines, err := r.chooseAgain(*opts.Again, opts.Each != "")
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
		if m.lost {
			b.client.Progress.Notef("%s gets its entry only with its next version, because the depot has lost %s", m.label(), view.Clean(m.has.String()))
		}
	}
	return nil
}

// chooseAgain returns the selected machines. It returns an error unless each can get the version that it should have.
// A machine with a lost version can only get a new entry, for its next version.
func (r *Release) chooseAgain(typed Selection, newEntries bool) (chosen []machineState, _ error) {
	if err := cmp.Or(r.requireRings("--again"), r.checkComplete()); err != nil {
		return nil, err
	}
	machines, err := typed.chooseTyped(r.machines)
	if err != nil {
		return nil, err
	}
	all := r.candidates()
	inRelease := keep(machines, func(m *machine) bool { return all.assign(m).latest != nil || m.has(r.Name).Number != 0 })
	if typed.Selector != "" && len(inRelease) > 0 { // a site can have other machines too
		machines = inRelease
	}
	for _, m := range machines {
		a := r.pin(m, all.assign(m))
		if a.target == nil {
			return nil, fault.New(fault.NotFound, wire.CodeNotFound, "no good version of %s selects %s", r.Name, m.label()).WithSteps(remedy.Look("", "release", "ls", r.Name))
		}
		if err := cmp.Or(r.checkUsable(a.target), r.checkAfterGaps(a.target)); err != nil {
			return nil, err
		}
		state := r.stateOf(m, a)
		if state.lost && !newEntries {
			return nil, fault.New(fault.Refused, CodeMissing, "%s has %s, which the depot has lost", m.label(), view.Clean(state.has.String())).
				WithSteps(remedy.Fix("publish that version again, or return the machine to "+a.target.Version, "release", "back", r.Name, m.label()))
		}
		if !state.lost && state.installed() == nil && state.has.Number > a.target.Mark().Number {
			return nil, fault.New(fault.Refused, wire.OrderReleaseOlder, "%s has %s, which is later than the version that it should have", m.label(), view.Clean(state.has.String())).
				WithSteps(remedy.Fix("to return it to "+a.target.Version, "release", "back", r.Name, m.label()))
		}
		if !state.lost && state.installed() == nil && m.isFrozen(r.Name) {
			return nil, fault.New(fault.Refused, "frozen", "%s is frozen at %s, which is no longer in use", m.label(), view.Clean(state.has.String())).
				WithSteps(remedy.Fix("publish that version again, and name the machine"))
		}
		chosen = append(chosen, state)
	}
	return chosen, nil
}

// replaceEntries stores new entries for these machines. They form a revision, so that fleet notices if the depot hides them.
func (b *Book) replaceEntries(ctx context.Context, r *Release, machines []machineState, opts Sync) error {
	first := machines[0].target
	entries := map[string]eachEntry{}
	var changed, same []string
	for _, m := range machines {
		if m.target.Entries == 0 {
			return errNoEntries(m.target)
		}
		name, err := opts.Each.Choose(m.Name, m.Labels)
		if err != nil {
			return fmt.Errorf("%s: %w", m.label(), err)
		}
		archive, err := opts.Each.Archive(name, first.EachName)
		if err != nil {
			return fmt.Errorf("%s: %w", m.label(), err)
		}
		entries[name] = eachEntry{archive, rand.Text()}
		current, _ := b.sender.entryOf(ctx, r, m.target, m.Name) // an entry that cannot be read counts as changed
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
	machines   Selection
	entries    map[string]eachEntry
	copiedFrom int64 // see memberFields
}

// storeNewEntries adds such a revision. A dry run stores nothing.
func (b *Book) storeNewEntries(ctx context.Context, r *Release, v *Revision, content replacement) error {
	work := &body{Work: orderspec.Work{Argv: []wire.Exact{"true"}}, Machines: content.machines}
	revision, err := b.sender.newVersion(ctx, r, v.Version, work)
	if err != nil {
		return err
	}
	revision.NewEntries = true
	revision.CopiedFrom = content.copiedFrom
	revision.state = Good
	revision.setID = setID{revision.Number, v.EachName, revision.signer}
	set := b.sender.entriesOf(r, revision)
	set.entries, set.newEntries = content.entries, maps.Clone(content.entries)
	if b.client.DryRun {
		r.revisions = slices.Insert(r.revisions, 0, revision)
		return nil
	}
	if err := b.sender.storeParts(ctx, r, revision, nil); err != nil {
		return err
	}
	return b.sender.storeDocument(ctx, r, revision)
}

func (b *Book) noteEntries(r *Release, verb string, changed, same []string) {
	if len(changed) > 0 {
		b.client.Progress.Notef("%s the entries of %s in %s", verb, view.Names(changed), r.Name)
	}
	if len(same) > 0 {
		b.client.Progress.Notef("the entries of %s in %s are the same as before", view.Names(same), r.Name)
	}
}

// lacksEntry reports whether a member has replaced the entry with which a machine has installed its version.
func (r *Release) lacksEntry(m *machine) bool {
	has := m.has(r.Name)
	installed := r.revision(has.Number)
	if !m.report.Rings || installed == nil || installed.Entries == 0 {
		return false
	}
	return find(r.revisions, func(v *Revision) bool {
		return v.NewEntries && v.Entries > max(has.Entry, installed.Entries) && v.selects(m)
	}) != nil
}
