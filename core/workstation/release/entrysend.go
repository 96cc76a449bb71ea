package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// eachSource returns the function that supplies each machine's encrypted per-machine file for v, which must have such
// files. If a machine has an element in "bases", the function records there which file it chose.
func (s *sender) eachSource(ctx context.Context, r *history.Release, v *history.Revision, bases map[string]*wire.OrderBasis) batch.EachSource {
	byName := map[string]*history.Machine{}
	for _, m := range r.TeamMachines {
		byName[m.Name] = m
	}

	return func(to batch.EachReceiver) (each *wire.PerMachineFile, err error) {
		m := byName[to.Name]
		var chosen string
		number, err := planner.FindEntrySetNumber(r, v, to.Name, m, func(source *history.Revision, q planner.EntryQuery) error {
			to.Name, to.SignedLabels = q.Name, q.Labels
			found, name, err := s.entrySetOf(r, source).SealedEntry(ctx, to)
			if err == nil {
				each, chosen = found, name
			}
			return err
		})

		if err != nil {
			return nil, err
		}
		if err := planner.CheckEntryNotOlder(r, m, number); err != nil {
			return nil, err
		}

		if m != nil && bases[m.ID] != nil {
			bases[m.ID].EachEntryNumber = number
			bases[m.ID].EachEntryName = m.Name
			if orderspec.IsLabelEntryName(chosen) {
				bases[m.ID].EachEntryName = chosen
			}
		}

		return each.WithEntryNumber(number), nil
	}
}

// storedSets implements planner.EntrySets for one call of the planner. It reads each set from the depot once.
type storedSets struct {
	ctx     context.Context
	sender  *sender
	release *history.Release
}

func (s *sender) entrySetReader(ctx context.Context, r *history.Release) storedSets {
	return storedSets{ctx, s, r}
}

// Entries implements planner.EntrySets.
func (s storedSets) Entries(source *history.Revision) (map[string]history.Entry, error) {
	set := s.sender.entrySetOf(s.release, source)
	err := set.ReadEntries(s.ctx)
	return set.ByName, err
}

// EncryptedForFunc implements planner.EntrySets.
func (s storedSets) EncryptedForFunc(source *history.Revision, m *history.Machine) (func(string) bool, error) {
	oneTime, err := s.sender.client.Plane.Admissions().OneTimePublicKeys(m.ID)
	if err != nil {
		return nil, err
	}
	to := batch.EachReceiver{AdmissionAudienceKey: oneTime.AudienceKey}
	to.AudienceKey, _ = orderformat.ParseAudienceKey(m.AudienceKey) // if the key is unknown, no copy matches
	set := s.sender.entrySetOf(s.release, source)
	return func(name string) bool { return set.IsSealedFor(to, name) }, set.ReadCopies(s.ctx)
}

// addMissingEntries adds the files from an --each directory that a version does not have yet. It returns an error if the
// directory would change a machine's existing file.
func (s *sender) addMissingEntries(ctx context.Context, r *history.Release, v *history.Revision, dir batch.EachDir) error {
	set := s.entrySetOf(r, v)
	others, err := set.AddMissing(ctx, dir)
	if err != nil {
		return err
	}

	unused, err := planner.CheckNoEntryChanged(r, s.entrySetReader(ctx, r), v, others, string(dir))
	if err != nil {
		return err
	}
	if len(unused) > 0 {
		s.client.Progress.Notef("fleet: %s keeps its previous per-machine files for %s, because no machine has such a name", r.Name, phrase.JoinNamesTruncated(unused))
	}

	set.WarnUnmatched()
	return nil
}

// uploadNewEntries uploads the new per-machine files and copies in all of a release's sets.
func (s *sender) uploadNewEntries(ctx context.Context, r *history.Release) error {
	for _, set := range s.entrySets[r] {
		if err := set.UploadNew(ctx); err != nil {
			return err
		}
	}
	return nil
}

// storeCopiesForJobs encrypts each machine's per-machine file for that machine in advance. A job cannot do that itself, so
// without these copies its next version would skip the machines.
func (s *sender) storeCopiesForJobs(ctx context.Context, r *history.Release, machines []planner.MachineState) error {
	for _, next := range planner.NextJobVersionStandIns(r) {
		if err := s.encryptEntries(ctx, s.eachSource(ctx, r, next, nil), machines); err != nil {
			return err
		}
	}
	return s.uploadNewEntries(ctx, r)
}

// encryptEntries makes an encrypted copy of each machine's per-machine file. It skips machines that have no file or may not
// get one, and those whose encryption key is unknown.
func (s *sender) encryptEntries(ctx context.Context, source batch.EachSource, machines []planner.MachineState) error {
	p := s.shelf.Client.Plane
	for _, m := range machines {
		known, err := p.MachineKeys().AudienceKey(m.ID)
		mayHaveJustJoined := err == nil && known.Value == "" && m.Report.Admission == nil
		if mayHaveJustJoined && s.shelf.Client.LearnKeyAfterJoin(ctx, m.ID) == nil {
			known, err = p.MachineKeys().AudienceKey(m.ID)
		}
		if err != nil {
			return err
		}

		audienceKey, err := orderformat.ParseAudienceKey(known.Value)
		if err != nil {
			continue
		}

		to, err := s.client.VerifiedEachReceiver(lookup.Machine{ID: m.ID, Name: m.Name}, audienceKey, false)
		if err != nil {
			continue
		}

		if _, err := source(to); err != nil &&
			!slices.Contains([]string{orderspec.CodeNoEntry, orderspec.CodeEntryAmbiguous, orderspec.CodeWithheld, wire.OrderEntryOlder}, fault.CodeOf(err)) {
			return err
		}
	}

	return nil
}
