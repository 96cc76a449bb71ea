package planner

import (
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// A per-machine file is named after a machine, or after a label such as site=north. If a machine is renamed or
// relabeled, it needs a different file. This file calls that a move.
//
// The copy that is encrypted for a machine is stored under the file's name, so commands stop finding it once the
// machine no longer has that name or label. The leftover copy is also how any later command detects the move.

// EntryMove describes a machine that no longer has the name or label for which it got its per-machine file.
type EntryMove struct {
	FormerNameOrLabel    string     // that former name or label
	FormerEntryInstalled bool       // the machine has installed a version with the former file
	NewEntry             NamedEntry // the file for its current name or labels; empty if there is none
}

func (m EntryMove) lacksNewEntry() bool { return m.FormerNameOrLabel != "" && m.NewEntry.Name == "" }

// isRename reports whether the move was caused by a rename, and not by a label change.
func (m EntryMove) isRename(machine *history.Machine) bool {
	if m.FormerNameOrLabel == "" {
		return false
	}
	return !orderspec.IsLabelEntryName(m.FormerNameOrLabel) || machine.HasLabel(m.FormerNameOrLabel)
}

// FindEntryMoves returns, by ID, the request's machines that no longer have the name or label for which they got their
// per-machine file.
func FindEntryMoves(r *history.Release, req SyncRequest, sets EntrySets) (map[string]EntryMove, error) {
	moves := map[string]EntryMove{}
	if !r.HasNoBlockingGap() {
		return moves, nil
	}

	machines, err := MachineStates(r)
	all := r.AssignableVersions()
	for _, m := range machines {
		if !req.AppliesTo(m.Machine) {
			continue
		}
		move, err := findEntryMove(r, sets, m, all.Assign(m.Machine))
		if err != nil && fault.CodeOf(err) != history.CodeMissing { // the orders that need the lost files report the error
			return nil, err
		}
		if move.FormerNameOrLabel != "" {
			moves[m.ID] = move
		}
	}

	return moves, err
}

// findEntryMove detects whether a machine was renamed or relabeled since it got its per-machine file, and finds the file
// that it needs now. "unfrozen" is the machine's assignment ignoring any freeze, because even a frozen machine must get
// the latest file.
func findEntryMove(r *history.Release, sets EntrySets, m MachineState, unfrozen history.Assignment) (move EntryMove, err error) {
	var next []*history.Revision
	if unfrozen.LatestSelecting.State == history.Unproven {
		next = append(next, unfrozen.LatestSelecting)
	}

	next = slices.DeleteFunc(append(next, unfrozen.Target), func(v *history.Revision) bool { return v == nil || r.CheckNotHeld(v) != nil })
	versions := append([]*history.Revision{r.Revision(m.InstalledVersion.Number)}, next...)
	for _, o := range m.WaitingOrders(r.Name) {
		v := r.RevisionOf(o)
		if v == nil || !usesMachineNamedEntry(o) {
			continue
		}
		if r.CheckNotHeld(v) == nil && !slices.Contains(versions, v) {
			versions = append(versions, v)
		}
	}

	for i, v := range versions {
		if move.FormerNameOrLabel, err = staleEntryName(r, sets, v, m.Machine); err != nil {
			return move, err
		}
		if move.FormerNameOrLabel != "" {
			move.FormerEntryInstalled = i == 0
			break
		}
	}

	for _, v := range next {
		if move.FormerNameOrLabel == "" || move.NewEntry.Name != "" {
			break
		}
		if move.NewEntry, err = entryOf(r, sets, v, m.Machine); err != nil && fault.CodeOf(err) != orderspec.CodeEntryAmbiguous {
			return move, err
		}
	}

	return move, nil
}

// staleEntryName returns the name of the per-machine file that was last encrypted for a machine, if the machine no longer
// has that name or label, and otherwise "". v can be nil.
//
// The search stops at a copy for the current name, because trying every name for every machine takes quadratic time.
// That has one cost: if a machine is renamed, a version is published before the next sync, and the machine is renamed
// back, the second rename goes unnoticed until the next order.
func staleEntryName(r *history.Release, sets EntrySets, v *history.Revision, m *history.Machine) (string, error) {
	if v == nil || v.EntriesRevision == 0 {
		return "", nil
	}

	has := m.InstalledVersion(r.Name)
	isNew := has.Number == 0 && len(m.WaitingOrders(r.Name)) == 0
	for _, source := range r.EntrySourceRevisions(v, m) {
		if has.Number == v.Mark().Number && !source.OnlyNewEntries && source.EntriesRevision > max(has.EachEntryNumber, v.EntriesRevision) {
			continue // the machine has not installed this set
		}

		isReplacement := source.OnlyNewEntries && source.OpenedBody != nil
		replaces := isReplacement && source.Selects(m)
		isForOthers := isReplacement && !replaces && source.Selection().HasOnlyExactNames()
		if isForOthers && !hasOrAwaitsEntrySet(r, m, source.EntriesRevision) {
			continue // saves reading a set for other machines
		}

		isSealed, err := sets.EncryptedForFunc(source, m)
		if err != nil || isSealed(m.Name) {
			return "", err
		}

		entries, err := sets.Entries(source)
		if err != nil {
			return "", err
		}

		isCurrent := false
		isPending := replaces && source.EntriesRevision > has.EachEntryNumber // not installed yet, so a matching file in this set will replace the old one
		for name := range entries {
			mayHave := !isNew || orderspec.IsLabelEntryName(name) // saves trying each name for each new machine
			if mayHave && isSealed(name) {
				if isForOthers || !m.HasLabel(name) {
					return name, nil
				}
				isCurrent = true
			}
			fitsMachine := name == m.Name || m.HasLabel(name)
			if isPending && fitsMachine {
				isCurrent = true
			}
		}

		if isCurrent {
			break
		}
	}

	return "", nil
}

// usesMachineNamedEntry reports whether an order's per-machine file was chosen by the machine's name, and not by a label.
func usesMachineNamedEntry(o wire.OrderRecord) bool {
	return o.ReleaseBasis != nil && o.ReleaseBasis.EachEntryName != "" && !orderspec.IsLabelEntryName(o.ReleaseBasis.EachEntryName)
}

// hasOrAwaitsEntrySet reports whether a machine has, or is waiting for, a per-machine file from the set with this number.
func hasOrAwaitsEntrySet(r *history.Release, m *history.Machine, number int64) bool {
	brings := func(o wire.OrderRecord) bool {
		return o.ReleaseBasis != nil && o.ReleaseBasis.EachEntryNumber == number
	}
	return m.InstalledVersion(r.Name).EachEntryNumber == number || slices.ContainsFunc(m.WaitingOrders(r.Name), brings)
}

// EntryReplacement is the content of a revision that installs no new version, and only changes some machines' per-machine
// files.
type EntryReplacement struct {
	SourceRevision *history.Revision // supplies the version's name and the EachName
	Machines       history.Selection
	ArchivesByName map[string][]byte
	CopiedFromSet  int64 // see history.FullMemberFields
}

// ReplacementsForMoves returns the revisions to store so that renamed or relabeled machines get the per-machine files for their new
// names or labels. The depot already has those files, but they must be copied into a new set. A machine reports only
// the number of its file's set, and refuses a lower number. Without a new number, fleet could not tell whether the
// machine has switched files.
func (p *Planner) ReplacementsForMoves() (copies []EntryReplacement) {
	r := p.release
	for _, m := range r.TeamMachines {
		entry := p.EntryMovesByMachine[m.ID].NewEntry
		if entry.Name == "" || p.hasNameOrLabelDispute(m) {
			continue
		}
		i := slices.IndexFunc(copies, func(c EntryReplacement) bool { return c.SourceRevision.EntrySetID == entry.Source.EntrySetID })
		if i < 0 {
			i = len(copies)
			copies = append(copies, EntryReplacement{SourceRevision: entry.Source, ArchivesByName: map[string][]byte{},
				CopiedFromSet: r.OriginalEntrySet(entry.Source.EntriesRevision)})
		}
		copies[i].Machines.Names = append(copies[i].Machines.Names, m.Name)
		copies[i].ArchivesByName[entry.Name] = entry.Archive
	}

	return copies
}

// Body returns the body for the new revision that stores these files. Such a revision runs nothing, but every body
// needs a command, so it gets a placeholder.
func (e EntryReplacement) Body() *history.Body {
	return &history.Body{Work: orderspec.Work{Argv: []wire.Exact{"true"}}, Machines: e.Machines}
}

// FillRevision turns v, a new revision that was created from Body, into one that only changes per-machine files. The files
// form a new set with v's number. v is good immediately, because it has no batch whose results could prove it.
func (e EntryReplacement) FillRevision(r *history.Release, v *history.Revision) {
	v.OnlyNewEntries = true
	v.CopiedFromSet = e.CopiedFromSet
	v.State = history.Good
	v.EntrySetID = history.EntrySetID{EntriesRevision: v.Number, EachName: e.SourceRevision.EachName, EntriesSignedBy: v.Signer}
	v.OwnEntryFromSet = map[string]int64{}
	for _, m := range history.Filter(r.TeamMachines, v.Selects) {
		v.OwnEntryFromSet[m.ID] = r.OldestAllowedNamedSet(m)
	}
}

// NewEntryReplacement returns the new per-machine files that fleet release sync --again --each stores for these machines.
//
// A file named after a label, such as site=north, also goes to machines that get the label later. It does not go to
// machines that have the label now but that the user did not select. "partial" lists the labels for which such machines
// keep the old file.
func NewEntryReplacement(r *history.Release, machines []MachineState, archives map[string][]byte) (c EntryReplacement, partial []string) {
	c = EntryReplacement{SourceRevision: machines[0].Target, ArchivesByName: archives}
	for _, m := range machines {
		c.Machines.Names = append(c.Machines.Names, m.Name)
	}

	others := r.MachinesOf(history.Selection{Except: c.Machines.Names})
	all := r.AssignableVersions()
	for _, name := range slices.Sorted(maps.Keys(archives)) {
		if !orderspec.IsLabelEntryName(name) {
			continue
		}

		label := history.Selection{LabelSelector: name}
		for _, m := range others {
			if m.HasLabel(name) && all.Assign(m).LatestSelecting != nil {
				label.Except = append(label.Except, m.ID)
			}
		}

		if label.Except != nil {
			partial = append(partial, name)
		}
		c.Machines.Or = append(c.Machines.Or, label)
	}

	return c, partial
}

// needsReplacementEntry reports whether the machine needs to reinstall its version, because a member has since replaced its
// per-machine file.
func needsReplacementEntry(r *history.Release, m *history.Machine) bool {
	has := m.InstalledVersion(r.Name)
	installed := r.Revision(has.Number)
	return installed != nil && installed.EntriesRevision != 0 &&
		wasEntryReplaced(r, m, max(has.EachEntryNumber, installed.EntriesRevision))
}

// wasEntryReplaced reports whether a member has replaced the per-machine file that a machine got from the set with this
// number.
func wasEntryReplaced(r *history.Release, m *history.Machine, entry int64) bool {
	return slices.ContainsFunc(r.Revisions, func(v *history.Revision) bool { return v.OnlyNewEntries && v.EntriesRevision > entry && v.Selects(m) })
}
