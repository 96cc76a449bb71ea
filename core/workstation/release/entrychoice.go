package release

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/view"
)

// setsFor returns the links in whose sets a machine's entry for a version can be, the latest set first. The first set
// that has an entry counts, so a machine never returns to an earlier entry. m can be nil.
//
// Beside the version's own set, these are the replaced entries, the set that the machine has, and the sets of the good
// versions that this version has overtaken. A version with a --each of its own uses no earlier set.
func (r *Release) setsFor(v *Version, m *machine) []*Version {
	links := []*Version{v}
	if !r.rings {
		return links
	}
	var has wire.MachineRelease
	if m != nil {
		has = m.has(r.Name)
	}
	for _, link := range r.versions {
		if link.removes() {
			break
		}
		overtaken := link.state == Good && link.Mark().Number < v.Mark().Number
		counts := link.NewEntries || overtaken || link.Entries == has.Entry || link.Number == has.Number
		if counts && link.Entries != 0 && (link.Entries > v.Entries || v.Entries != v.Number && link.Entries < v.Entries) {
			links = append(links, link)
		}
	}
	slices.SortStableFunc(links, func(x, y *Version) int { return cmp.Compare(y.Entries, x.Entries) })
	return slices.CompactFunc(links, func(x, y *Version) bool { return x.setID == y.setID })
}

// eachSource returns the entries for the orders of a version that has entries.
func (s *sender) eachSource(ctx context.Context, r *Release, v *Version) batch.EachSource {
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
		number, err := s.findEntry(r, v, m, func(set *eachSet) (err error) {
			each, err = set.source(ctx)(to)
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

// findEntry calls take() with the sets of setsFor, until one has the machine's entry. It returns the number of that entry.
func (s *sender) findEntry(r *Release, v *Version, m *machine, take func(*eachSet) error) (number int64, missing error) {
	for _, link := range r.setsFor(v, m) {
		held := r.checkEntries(link)
		switch {
		case link.NewEntries && m != nil && !link.selects(m):
			continue
		case m != nil && !r.rights.reaches(link.EntriesBy, m.address):
			missing = fault.New(fault.NotFound, batch.CodeNoEntry, "no order, because the entries of %s come from a key that does not count on the machine", r.Name).
				WithSteps(remedy.Fix("to give it an entry", "release", "sync", r.Name, "--again", m.label(), "--each", "DIR").WithPlaceholder())
			continue
		case link.Entries < v.Entries && (held != nil || len(r.objectsOf(kindEntries, link.Entries)) == 0):
			continue
		case held != nil && !r.rights.wasFull(link.EntriesBy):
			number = max(number, link.Entries) // a removed job must not block the way back, so the next entry takes this place
			continue
		case held != nil:
			return 0, held
		}
		err := take(s.entriesOf(r, link))
		if fault.CodeOf(err) != batch.CodeNoEntry {
			return max(number, link.Entries), err
		}
		missing = cmp.Or(missing, err)
	}
	return 0, cmp.Or(missing, r.checkEntries(v))
}

// entryOf returns the archive that the machine with this name gets with a version, or nil.
func (s *sender) entryOf(ctx context.Context, r *Release, v *Version, name string) (archive []byte, _ error) {
	_, err := s.findEntry(r, v, r.machineNamed(name), func(set *eachSet) error {
		if err := set.readEntries(ctx); err != nil {
			return err
		}
		if archive = set.entries[name].Archive; archive == nil {
			return set.errNoEntry(name)
		}
		return nil
	})
	if fault.CodeOf(err) == batch.CodeNoEntry {
		return nil, nil
	}
	return archive, err
}

// machineNamed returns nil if the team has no such machine.
func (r *Release) machineNamed(name string) *machine {
	if i := slices.IndexFunc(r.machines, func(m *machine) bool { return m.Name == name }); i >= 0 {
		return r.machines[i]
	}
	return nil
}

// addEntries adds the entries of a directory that a version lacks. It returns an error if a machine has another entry.
func (s *sender) addEntries(ctx context.Context, r *Release, v *Version, dir batch.EachDir) error {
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
		case batch.SameEntry(current, others[name]):
		case r.machineNamed(name) == nil:
			unused = append(unused, name)
		default:
			changed = append(changed, name)
		}
	}
	if len(changed) > 0 {
		sync := []string{"release", "sync", r.Name, "--each", string(dir)}
		again := slices.Clone(sync)
		for _, names := range nameset.Fold(changed) {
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
	for _, before := range slices.Compact([]*Version{r.history()[0], r.lastGood()}) {
		if before == nil || before.Entries == 0 || r.checkEntries(before) != nil {
			continue
		}
		next := &Version{versionDoc: versionDoc{header: header{Number: r.head() + 1}, setID: before.setID}}
		if err := s.sealFor(ctx, s.eachSource(ctx, r, next), machines); err != nil {
			return err
		}
	}
	return s.storeEntries(ctx, r)
}
