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
	"fleet.example/fleet/core/workstation/view"
)

// eachSource returns the entries for the orders of a version that has entries.
func (s *sender) eachSource(ctx context.Context, r *Release, v *Revision) batch.EachSource {
	if !r.rings {
		return s.entriesOf(r, v).source(ctx)
	}
	byName := map[string]*machine{}
	for _, m := range r.machines {
		byName[m.Name] = m
	}
	return func(to batch.EachReceiver) (*wire.OrderEach, error) {
		m := byName[to.Name]
		var each *wire.OrderEach
		number, err := s.findEntry(r, v, m, func(set *eachSet, labels map[string]string) error {
			to.Labels = labels
			found, err := set.source(ctx)(to)
			each = cmp.Or(found, each)
			return err
		})
		if err != nil {
			return nil, err
		}
		if m != nil && number < r.entryOn(m) {
			return nil, fault.New(fault.Refused, wire.OrderEntryOlder, "no order, because the machine may have a later entry of %s than the depot has for it", r.Name).
				WithSteps(
					remedy.Fix("to give the entry again", "release", "sync", r.Name, "--again", m.label(), "--each", "DIR").WithPlaceholder(),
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
func (s *sender) entryOf(ctx context.Context, r *Release, v *Revision, name string) (entry namedEntry, _ error) {
	_, err := s.findEntry(r, v, r.machineNamed(name), func(set *eachSet, labels map[string]string) error {
		if err := set.readEntries(ctx); err != nil {
			return err
		}
		chosen, err := set.choose(name, labels)
		if err == nil {
			entry = namedEntry{chosen, set.entries[chosen].Archive, r.originOf(set.Entries)}
		}
		return err
	})
	if fault.CodeOf(err) == orderspec.CodeNoEntry {
		return namedEntry{}, nil
	}
	return entry, err
}

// addEntries adds the entries of a directory that a version lacks. It returns an error if a machine has another entry.
func (s *sender) addEntries(ctx context.Context, r *Release, v *Revision, dir batch.EachDir) error {
	set := s.entriesOf(r, v)
	others, err := set.addMissing(ctx, dir)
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
		case !r.hasMachineFor(name):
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
		return fault.New(fault.Refused, codeDiffers, "the version has other entries for %s", view.Names(changed)).
			WithSteps(
				remedy.Fix("to replace them first", again...).Then(sync...),
				remedy.Fix("to add only the new entries, leave the changed ones out of the directory"),
			)
	}
	if len(unused) > 0 {
		s.client.Progress.Notef("fleet: %s keeps its earlier entries for %s, because no machine has such a name", r.Name, view.Names(unused))
	}
	set.noteUnknown()
	return nil
}

// storeEntries writes the new entries and copies of all sets of a release.
func (s *sender) storeEntries(ctx context.Context, r *Release) error {
	for _, set := range s.sets[r] {
		if err := set.store(ctx); err != nil {
			return err
		}
	}
	return nil
}

// sealForJobs makes sure that a job's next version reaches the machines with their entries.
func (s *sender) sealForJobs(ctx context.Context, r *Release, machines []machineState) error {
	for _, before := range slices.Compact([]*Revision{r.history()[0], r.lastGood()}) {
		if before == nil || before.Entries == 0 || r.checkEntries(before) != nil {
			continue
		}
		next := &Revision{versionDoc: versionDoc{header: header{Number: r.head() + 1}, setID: before.setID}}
		if err := s.sealFor(ctx, s.eachSource(ctx, r, next), machines); err != nil {
			return err
		}
	}
	return s.storeEntries(ctx, r)
}

// sealFor seals each machine's entry for that machine, so that a job can pass it on. It skips machines that may not get an
// entry.
func (s *sender) sealFor(ctx context.Context, source batch.EachSource, machines []machineState) error {
	p := s.shelf.client.Plane
	for _, m := range machines {
		known, err := p.Machines().Address(m.ID)
		if err == nil && known.Value == "" && m.report.Admission == nil && s.shelf.client.OpenAdmitted(ctx, m.ID) == nil { // it has just joined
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
