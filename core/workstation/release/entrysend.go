package release

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/view"
)

// eachSource returns the entries for the orders of a version that has entries.
func (s *sender) eachSource(ctx context.Context, r *history.Release, v *history.Revision) batch.EachSource {
	if !r.HasRings {
		return s.entriesOf(r, v).Source(ctx)
	}
	byName := map[string]*history.Machine{}
	for _, m := range r.Machines {
		byName[m.Name] = m
	}
	return func(to batch.EachReceiver) (*wire.OrderEach, error) {
		m := byName[to.Name]
		var each *wire.OrderEach
		number, err := planner.FindEntry(r, v, m, func(source *history.Revision, labels map[string]string) error {
			set := s.entriesOf(r, source)
			to.Labels = labels
			found, err := set.Source(ctx)(to)
			each = cmp.Or(found, each)
			return err
		})
		if err != nil {
			return nil, err
		}
		if m != nil && number < planner.EntryOn(r, m) {
			return nil, fault.New(fault.Refused, wire.OrderEntryOlder, "no order, because the machine may have a later entry of %s than the depot has for it", r.Name).
				WithSteps(
					remedy.Fix("to give the entry again", "release", "sync", r.Name, "--again", m.DisplayName(), "--each", "DIR").WithPlaceholder(),
					remedy.Fix("or publish a new version with --each"),
				)
		}
		return each.WithNumber(number), nil
	}
}

// namedEntry is an archive with its name in the directory of --each.
type namedEntry struct {
	name    string
	archive []byte
	origin  int64 // the number of the set in which a person has published it
}

// entryOf returns the entry that the machine or label with this name has for a version. It is empty if there is none.
func (s *sender) entryOf(ctx context.Context, r *history.Release, v *history.Revision, name string) (entry namedEntry, _ error) {
	_, err := planner.FindEntry(r, v, r.MachineNamed(name), func(source *history.Revision, labels map[string]string) error {
		set := s.entriesOf(r, source)
		if err := set.ReadEntries(ctx); err != nil {
			return err
		}
		chosen, err := set.Choose(name, labels)
		if err == nil {
			entry = namedEntry{chosen, set.ByName[chosen].Archive, r.OriginOf(set.Entries)}
		}
		return err
	})
	if fault.CodeOf(err) == orderspec.CodeNoEntry {
		return namedEntry{}, nil
	}
	return entry, err
}

// addEntries adds the entries of a directory that a version lacks. It returns an error if a machine has another entry.
func (s *sender) addEntries(ctx context.Context, r *history.Release, v *history.Revision, dir batch.EachDir) error {
	set := s.entriesOf(r, v)
	others, err := set.AddMissing(ctx, dir)
	if err != nil {
		return err
	}
	var changed, unused []string
	for _, name := range slices.SortedFunc(maps.Keys(others), nameset.Compare) {
		current, err := s.entryOf(ctx, r, v, name)
		switch {
		case err != nil:
			return err
		case batch.SameEntry(current.archive, others[name]):
		case !r.HasMachineFor(name):
			unused = append(unused, name)
		default:
			changed = append(changed, name)
		}
	}
	if len(changed) > 0 {
		sync := []string{"release", "sync", r.Name, "--each", string(dir)}
		again := slices.Clone(sync)
		selection := nameset.Fold(changed)
		if i := slices.IndexFunc(changed, orderspec.IsLabelEntry); i >= 0 { // --again takes one selector; the next run names the rest
			selection = changed[i : i+1]
		}
		for _, names := range selection {
			again = append(again, "--again", names)
		}
		return fault.New(fault.Refused, planner.CodeDiffers, "the version has other entries for %s", view.Names(changed)).
			WithSteps(
				remedy.Fix("to replace them first", again...).Then(sync...),
				remedy.Fix("to add only the new entries, leave the changed ones out of the directory"),
			)
	}
	if len(unused) > 0 {
		s.client.Progress.Notef("fleet: %s keeps its earlier entries for %s, because no machine has such a name", r.Name, view.Names(unused))
	}
	set.NoteUnknown()
	return nil
}

// storeEntries writes the new entries and copies of all sets of a release.
func (s *sender) storeEntries(ctx context.Context, r *history.Release) error {
	for _, set := range s.sets[r] {
		if err := set.Store(ctx); err != nil {
			return err
		}
	}
	return nil
}

// sealForJobs makes sure that a job's next version reaches the machines with their entries.
func (s *sender) sealForJobs(ctx context.Context, r *history.Release, machines []planner.MachineState) error {
	for _, before := range slices.Compact([]*history.Revision{r.Versions()[0], r.LastGood()}) {
		if before == nil || before.Entries == 0 || r.CheckEntries(before) != nil {
			continue
		}
		next := &history.Revision{VersionDoc: history.VersionDoc{Header: history.Header{Number: r.Head() + 1}, SetID: before.SetID}}
		if err := s.sealFor(ctx, s.eachSource(ctx, r, next), machines); err != nil {
			return err
		}
	}
	return s.storeEntries(ctx, r)
}

// sealFor seals each machine's entry for that machine, so that a job can pass it on. It skips machines that may not get an
// entry.
func (s *sender) sealFor(ctx context.Context, source batch.EachSource, machines []planner.MachineState) error {
	p := s.shelf.Client.Plane
	for _, m := range machines {
		known, err := p.Machines().Address(m.ID)
		if err == nil && known.Value == "" && m.Report.Admission == nil && s.shelf.Client.OpenAdmitted(ctx, m.ID) == nil { // it has just joined
			known, err = p.Machines().Address(m.ID)
		}
		if err != nil {
			return err
		}
		address, err := order.ParseAddress(known.Value)
		if err != nil {
			continue
		}
		to, err := s.client.ReceiverOf(lookup.Machine{ID: m.ID, Name: m.Name}, address, false)
		if err != nil {
			continue
		}
		if _, err := source(to); err != nil && !slices.Contains([]string{orderspec.CodeNoEntry, orderspec.CodeEntryAmbiguous, orderspec.CodeWithheld, wire.OrderEntryOlder}, fault.CodeOf(err)) {
			return err
		}
	}
	return nil
}
