package release

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// prepareReinstall restricts a sync to the machines of --again. With --each, it also stores their new per-machine files.
func (s *Snapshot) prepareReinstall(ctx context.Context, r *history.Release, opts *SyncOptions) error {
	machines, err := planner.ChooseReinstalls(r, *opts.ReinstallSelection, opts.EachDir != "")
	if err != nil {
		return err
	}

	opts.OnlyMachines = map[string]bool{}
	for _, m := range machines {
		opts.OnlyMachines[m.ID] = true
	}

	if err := opts.confirm(planner.New(r, opts.SyncRequest).WindowConfirmWarnings()...); err != nil {
		return err
	}

	if opts.EachDir != "" {
		if err := s.storeReplacementEntries(ctx, r, machines, *opts); err != nil {
			return err
		}
	}

	for _, m := range machines {
		if m.RunsLostVersion {
			s.client.Progress.Notef("%s will not get its per-machine file until its next version, because the depot has lost %s",
				m.DisplayName(), phrase.Sanitize(m.InstalledVersion.String()))
		}
	}

	return nil
}

// storeReplacementEntries stores new per-machine files for these machines. It records them as a revision of the release. If the
// depot later hides them, fleet then sees a gap, instead of sending the old secrets again.
func (s *Snapshot) storeReplacementEntries(ctx context.Context, r *history.Release, machines []planner.MachineState, opts SyncOptions) error {
	sets := s.sender.entrySetReader(ctx, r)
	archives := map[string][]byte{}
	var changes planner.EntryChanges

	var changed, same []string
	for _, m := range machines {
		if m.Target.EntriesRevision == 0 {
			return planner.ErrNoEntries(m.Target)
		}

		name, err := opts.EachDir.ChooseFile(m.Name, m.Labels)
		if err == nil {
			archives[name], err = opts.EachDir.PackMachineFile(name, machines[0].Target.EachName)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.DisplayName(), err)
		}

		if changes.AddMachineEntryChange(r, sets, m, planner.NamedEntry{Name: name, Archive: archives[name]}) {
			changed = append(changed, m.Name)
		} else { // store it anyway, because the machine's file may differ from the depot's
			same = append(same, m.Name)
		}
	}

	if doubt := changes.RevertWarning(); doubt != "" {
		if err := opts.ConfirmDowngrade(doubt); err != nil {
			return err
		}
	}

	content, partial := planner.NewEntryReplacement(r, machines, archives)
	for _, label := range partial {
		s.client.Progress.Notef("fleet: the other machines with %s keep the previous per-machine file; to update all of them, use --again %[1]s", label)
	}

	if err := s.storeEntryRevision(ctx, r, content); err != nil {
		return err
	}

	verb := "replaced"
	if s.client.DryRun {
		verb = "would replace"
	}

	s.printEntryChanges(r, verb, changed, same)
	return nil
}

// storeEntryRevision adds a revision that only replaces per-machine files. A dry run adds it in memory only.
func (s *Snapshot) storeEntryRevision(ctx context.Context, r *history.Release, content planner.EntryReplacement) error {
	revision, err := s.sender.newRevision(ctx, r, content.SourceRevision.Version, content.Body())
	if err != nil {
		return err
	}

	content.FillRevision(r, revision)
	set := s.sender.entrySetOf(r, revision)
	for name, archive := range content.ArchivesByName {
		set.EntriesToUpload[name] = history.Entry{Archive: archive, RandomDigest: rand.Text()}
	}

	set.ByName = maps.Clone(set.EntriesToUpload)
	if s.client.DryRun {
		r.Revisions = slices.Insert(r.Revisions, 0, revision)
		return nil
	}

	if err := s.sender.uploadPartsAndSealBody(ctx, r, revision, nil); err != nil {
		return err
	}

	return s.sender.storeDocument(ctx, r, revision)
}

func (s *Snapshot) printEntryChanges(r *history.Release, verb string, changed, same []string) {
	if len(changed) > 0 {
		s.client.Progress.Notef("%s the per-machine files for %s in %s", verb, phrase.JoinNamesTruncated(changed), r.Name)
	}
	if len(same) > 0 {
		s.client.Progress.Notef("the per-machine files for %s in %s are unchanged", phrase.JoinNamesTruncated(same), r.Name)
	}
}
