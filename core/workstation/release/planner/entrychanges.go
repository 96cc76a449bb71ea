package planner

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// EntryChanges collects the names of the per-machine files that a command would change, for its preview.
type EntryChanges struct {
	ChangedNames  []string
	RevertedNames []string // the changed files that would get back an earlier value
}

// AddIfChanged adds a per-machine file to c.ChangedNames if its new content, "next", differs from "present". It also adds the
// file to c.RevertedNames if an earlier --each had the same content, which may be a leaked secret. A machine's first file is
// not a change, and earlier files that cannot be read are ignored.
func (c *EntryChanges) AddIfChanged(r *history.Release, sets EntrySets, present, next NamedEntry) {
	if present.Name == "" || next.Name == "" {
		return
	}
	if orderspec.HaveSameFiles(present.Archive, next.Archive) || slices.Contains(c.ChangedNames, next.Name) {
		return
	}

	c.ChangedNames = append(c.ChangedNames, next.Name)
	wasRetired := func(source *history.Revision) bool {
		if source.EntriesRevision != source.Number || source.Number >= r.OriginalEntrySet(present.Source.EntriesRevision) {
			return false
		}
		entries, _ := sets.Entries(source)
		return slices.ContainsFunc([]string{next.Name, present.Name}, func(name string) bool {
			return entries[name].Archive != nil && orderspec.HaveSameFiles(entries[name].Archive, next.Archive)
		})
	}
	if slices.ContainsFunc(r.Revisions, wasRetired) {
		c.RevertedNames = append(c.RevertedNames, next.Name)
	}
}

// AddMachineEntryChange is AddIfChanged for --again --each. It reports whether the machine's per-machine file changes. A
// file named after a label never replaces one named after the machine.
func (c *EntryChanges) AddMachineEntryChange(r *history.Release, sets EntrySets, m MachineState, next NamedEntry) bool {
	present, _ := entryOf(r, sets, m.Target, m.Machine) // a file that cannot be read counts as changed
	if present.Name == m.Name && next.Name != m.Name {
		return false
	}
	c.AddIfChanged(r, sets, present, next)
	return !orderspec.HaveSameFiles(present.Archive, next.Archive)
}

// RevertWarning returns a warning if some files would revert to an earlier value, which may be a leaked secret, and otherwise
// "".
func (c *EntryChanges) RevertWarning() string {
	if len(c.RevertedNames) == 0 {
		return ""
	}
	return "these per-machine files would revert to an earlier value: " + strings.Join(nameset.FoldIntoRanges(c.RevertedNames), ", ")
}

// AddEntryChangeWarnings warns about the per-machine files that a new revision would change, including those for machines that
// do not exist yet.
func (p *Preview) AddEntryChangeWarnings(r *history.Release, sets EntrySets, d *Delivery) {
	v := d.Version
	all := r.AssignableVersions()
	hasOwnEach := v.EntriesRevision == v.Number
	if checkReadable(all) != nil {
		last := history.Find(r.Revisions, func(other *history.Revision) bool {
			return other.EntriesRevision == other.Number && other.CopiedFromSet == 0
		})
		if hasOwnEach && last != nil && last.OnlyNewEntries {
			p.AddConfirmWarning(fmt.Sprintf("%s replaced per-machine files in %s, and a job cannot verify that --each contains the new ones",
				r.Rights.PersonOf(last.Signer), r.Name))
		}
		return
	}

	var changes EntryChanges
	compare := func(before *history.Revision, name string, m *history.Machine) {
		if before != nil && before.EntriesRevision != v.EntriesRevision { // the orders report the errors
			present, _ := readEntry(r, sets, before, name, m)
			next, _ := readEntry(r, sets, v, name, m)
			changes.AddIfChanged(r, sets, present, next)
		}
	}

	for _, m := range d.Machines {
		compare(all.Assign(m).Target, m.Name, m)
	}

	if hasOwnEach {
		entries, _ := sets.Entries(v)
		before := history.Find(all, func(other *history.Revision) bool {
			return history.IsGood(other) && bytes.Equal(other.ScopeDigest, v.ScopeDigest)
		})
		for name := range entries {
			compare(before, name, r.MachineNamed(name))
		}
	}

	if len(changes.ChangedNames) > 0 {
		p.Warnings = append(p.Warnings, "these per-machine files would change: "+strings.Join(nameset.FoldIntoRanges(changes.ChangedNames), ", "))
	}
	p.AddDowngradeWarning(changes.RevertWarning())
}

// CheckNoEntryChanged returns an error if --each would change a machine's existing per-machine file, because that requires
// --again. "differing" holds the files from the directory that differ from the version's own set. It returns the names
// of those that match no machine.
func CheckNoEntryChanged(r *history.Release, sets EntrySets, v *history.Revision, differing map[string][]byte, dir string) (unused []string, _ error) {
	var changed []string
	for _, name := range slices.SortedFunc(maps.Keys(differing), nameset.CompareNatural) {
		current, err := EntryNamed(r, sets, v, name)
		switch {
		case err != nil:
			return nil, err
		case orderspec.HaveSameFiles(current.Archive, differing[name]):
		case !r.HasMachineForEntry(name):
			unused = append(unused, name)
		default:
			changed = append(changed, name)
		}
	}

	if len(changed) == 0 {
		return unused, nil
	}

	sync := []string{"release", "sync", r.Name, "--each", dir}
	again := slices.Clone(sync)
	selection := nameset.FoldIntoRanges(changed)
	if i := slices.IndexFunc(changed, orderspec.IsLabelEntryName); i >= 0 { // --again takes one selector; the next run names the rest
		selection = changed[i : i+1]
	}

	for _, names := range selection {
		again = append(again, "--again", names)
	}

	return nil, fault.New(fault.Refused, CodeVersionDiffers, "the version has different per-machine files for %s", phrase.JoinNamesTruncated(changed)).
		WithSteps(
			remedy.Fix("to replace them first", again...).ThenRun(sync...),
			remedy.Fix("to add only the new files, leave the changed ones out of the directory"),
		)
}

// VersionsToAddEntriesTo returns the versions that fleet release sync --each adds its new per-machine files to: the latest
// version, and the others that machines can still get. It omits versions that have no per-machine files.
func VersionsToAddEntriesTo(r *history.Release) ([]*history.Revision, error) {
	if err := cmp.Or(r.CheckNoBlockingGap(), r.CheckExists()); err != nil {
		return nil, err
	}

	// Skip held versions. They get no orders anyway, and one in another ring must not block adding files to the rest.
	usable := slices.DeleteFunc(r.VersionsInForce(), func(v *history.Revision) bool { return r.CheckNotHeld(v) != nil })
	versions := slices.DeleteFunc(append([]*history.Revision{r.LatestVersionChange()}, usable...),
		func(v *history.Revision) bool { return v.EntriesRevision == 0 })
	if len(versions) == 0 {
		return nil, ErrNoEntries(r.LatestVersionChange())
	}

	for _, v := range versions { // after a rollback, a later set has replaced the version's own
		for _, source := range r.EntrySourceRevisions(v, nil) {
			if source.EntriesRevision > v.EntriesRevision && !source.OnlyNewEntries && r.CheckEntrySigners(source) == nil {
				versions = append(versions, source)
			}
		}
	}

	return versions, r.CheckNotHeld(versions[0])
}

// NextJobVersionStandIns returns stand-ins for the version that a job may publish next. Without --each, that version
// inherits the per-machine files of the latest version or of the latest good one, so there are up to two. A job cannot
// encrypt those files for machines, so a member uses the stand-ins to do that in advance.
func NextJobVersionStandIns(r *history.Release) (next []*history.Revision) {
	for _, before := range slices.Compact([]*history.Revision{r.VersionsAndPromotions()[0], r.LastGood()}) {
		if before != nil && before.EntriesRevision != 0 && r.CheckEntrySigners(before) == nil {
			next = append(next,
				&history.Revision{Number: r.LastNumber() + 1, EntrySetID: before.EntrySetID})
		}
	}
	return next
}
