package planner

import (
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// An entry with the name KEY=VALUE is for the machines with that signed label. A machine's copy is stored under the label too,
// so no command finds it after the machine has lost the label. That copy also shows any later command that the machine has moved.
// The same holds for the entry with the name of a machine that is renamed.

// Move is a machine that has lost the label or the name for which it got its entry.
type Move struct {
	Left  string     // the name of that entry
	Holds bool       // the machine has installed a version with that entry
	Entry NamedEntry // for its present name or labels; empty if there is none
}

func (m Move) isStranded() bool { return m.Left != "" && m.Entry.Name == "" }

// isRename reports whether the machine's name has caused the move, and not a label.
func (m Move) isRename(machine *history.Machine) bool {
	return m.Left != "" && (!orderspec.IsLabelEntry(m.Left) || machine.HasLabel(m.Left))
}

// FindMoves returns the machines of a request that have moved, by ID.
func FindMoves(r *history.Release, req Request, sets Sets) (map[string]Move, error) {
	moves := map[string]Move{}
	if !r.HasRings || !r.IsComplete() {
		return moves, nil
	}
	machines, err := Survey(r)
	all := r.Candidates()
	for _, m := range machines {
		if !req.Concerns(m.Machine) {
			continue
		}
		move, err := findMove(r, sets, m, all.Assign(m.Machine))
		if err != nil && fault.CodeOf(err) != history.CodeMissing { // the orders that need lost entries report them
			return nil, err
		}
		if move.Left != "" {
			moves[m.ID] = move
		}
	}
	return moves, err
}

// findMove takes the versions that the machine would have without a freeze, because its new entry must be the latest.
func findMove(r *history.Release, sets Sets, m MachineState, unfrozen history.Assignment) (move Move, err error) {
	var next []*history.Revision
	if unfrozen.Latest.State == history.Unproven {
		next = append(next, unfrozen.Latest)
	}
	next = slices.DeleteFunc(append(next, unfrozen.Target), func(v *history.Revision) bool { return v == nil || r.CheckNotHeld(v) != nil })
	versions := append([]*history.Revision{r.Revision(m.Has.Number)}, next...)
	for _, o := range m.WaitingFor(r.Name) {
		if v := r.RevisionOf(o); v != nil && hasEntryByName(o) && r.CheckNotHeld(v) == nil && !slices.Contains(versions, v) {
			versions = append(versions, v)
		}
	}
	for i, v := range versions {
		if move.Left, err = formerEntry(r, sets, v, m.Machine); err != nil {
			return move, err
		}
		if move.Left != "" {
			move.Holds = i == 0
			break
		}
	}
	for _, v := range next {
		if move.Left == "" || move.Entry.Name != "" {
			break
		}
		if move.Entry, err = entryOf(r, sets, v, m.Machine); err != nil && fault.CodeOf(err) != orderspec.CodeEntryAmbiguous {
			return move, err
		}
	}
	return move, nil
}

// formerEntry returns the name of the entry that was last sealed for a machine, if that entry is no longer its own. v can be nil.
//
// A copy for the present name ends the search, because trying each name for each machine takes quadratic time. So if a version
// is published between a rename and the next sync, a return to the former name goes unnoticed until the next order corrects it.
func formerEntry(r *history.Release, sets Sets, v *history.Revision, m *history.Machine) (string, error) {
	if v == nil || v.Entries == 0 {
		return "", nil
	}
	has := m.Installed(r.Name)
	isNew := has.Number == 0 && len(m.WaitingFor(r.Name)) == 0
	for _, source := range r.SetsFor(v, m) {
		if has.Number == v.Mark().Number && !source.NewEntries && source.Entries > max(has.Entry, v.Entries) {
			continue // the machine has not installed this set
		}
		isReplacement := source.NewEntries && source.Content != nil
		replaces := isReplacement && source.Selects(m)
		isForOthers := isReplacement && !replaces && source.Selection().NamesOnly()
		if isForOthers && !usesSet(r, m, source.Entries) {
			continue // saves reading a set for other machines
		}
		isSealed, err := sets.SealedFor(source, m)
		if err != nil || isSealed(m.Name) {
			return "", err
		}
		entries, err := sets.Entries(source)
		if err != nil {
			return "", err
		}
		isCurrent := false
		isPending := replaces && source.Entries > has.Entry // an order can have this set's number with the entry of an earlier set
		for name := range entries {
			mayHave := !isNew || orderspec.IsLabelEntry(name) // saves trying each name for each new machine
			if mayHave && isSealed(name) {
				if isForOthers || !m.HasLabel(name) {
					return name, nil
				}
				isCurrent = true
			}
			isCurrent = isCurrent || (isPending && (name == m.Name || m.HasLabel(name)))
		}
		if isCurrent {
			break
		}
	}
	return "", nil
}

// hasEntryByName reports whether the machine's name has chosen the entry of an order.
func hasEntryByName(o wire.OrderRecord) bool {
	return o.Basis != nil && o.Basis.EntryName != "" && !orderspec.IsLabelEntry(o.Basis.EntryName)
}

// usesSet reports whether a machine has or awaits an entry with this number.
func usesSet(r *history.Release, m *history.Machine, number int64) bool {
	brings := func(o wire.OrderRecord) bool { return o.Basis != nil && o.Basis.Entry == number }
	return m.Installed(r.Name).Entry == number || slices.ContainsFunc(m.WaitingFor(r.Name), brings)
}

// Replacement is the content of a revision that only gives some machines other entries.
type Replacement struct {
	Like       *history.Revision // has the version's name, and the name that the archives contain
	Machines   history.Selection
	Archives   map[string][]byte
	CopiedFrom int64 // see history.MemberFields
}

// Copies returns the revisions that give moved machines their new entries. A machine refuses an entry from an earlier
// set, and reports only the number of the set, so each move needs a new number.
func (p *Planner) Copies() (copies []Replacement) {
	r := p.r
	for _, m := range r.Machines {
		entry := p.Moves[m.ID].Entry
		if entry.Name == "" || p.isDisputed(m) {
			continue
		}
		i := slices.IndexFunc(copies, func(c Replacement) bool { return c.Like.SetID == entry.Source.SetID })
		if i < 0 {
			i = len(copies)
			copies = append(copies, Replacement{Like: entry.Source, Archives: map[string][]byte{}, CopiedFrom: r.OriginOf(entry.Source.Entries)})
		}
		copies[i].Machines.Names = append(copies[i].Machines.Names, m.Name)
		copies[i].Archives[entry.Name] = entry.Archive
	}
	return copies
}

// Body returns the sealed part of the revision.
func (c Replacement) Body() *history.Body {
	return &history.Body{Work: orderspec.Work{Argv: []wire.Exact{"true"}}, Machines: c.Machines}
}

// Complete makes a new revision with that body the replacement.
func (c Replacement) Complete(r *history.Release, v *history.Revision) {
	v.NewEntries = true
	v.CopiedFrom = c.CopiedFrom
	v.State = history.Good
	v.SetID = history.SetID{Entries: v.Number, EachName: c.Like.EachName, EntriesBy: v.Signer}
	v.OwnFrom = map[string]int64{}
	for _, m := range history.Filter(r.Machines, v.Selects) {
		v.OwnFrom[m.ID] = r.OwnEntriesFrom(m)
	}
}

// Replace returns the revision of --again --each. A label's new entry is also for each machine that gets the label later.
// "partial" has the labels whose other machines keep the earlier entry.
func Replace(r *history.Release, machines []MachineState, archives map[string][]byte) (c Replacement, partial []string) {
	c = Replacement{Like: machines[0].Target, Archives: archives}
	for _, m := range machines {
		c.Machines.Names = append(c.Machines.Names, m.Name)
	}
	others := r.MachinesOf(history.Selection{Except: c.Machines.Names})
	all := r.Candidates()
	for _, name := range slices.Sorted(maps.Keys(archives)) {
		if !orderspec.IsLabelEntry(name) {
			continue
		}
		label := history.Selection{Selector: name}
		for _, m := range others {
			if m.HasLabel(name) && all.Assign(m).Latest != nil {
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

// lacksEntry reports whether a member has replaced the entry with which a machine has installed its version.
func lacksEntry(r *history.Release, m *history.Machine) bool {
	has := m.Installed(r.Name)
	installed := r.Revision(has.Number)
	return m.Report.Rings && installed != nil && installed.Entries != 0 && hasReplacement(r, m, max(has.Entry, installed.Entries))
}

// hasReplacement reports whether a member has replaced a machine's entry with this number.
func hasReplacement(r *history.Release, m *history.Machine, entry int64) bool {
	return slices.ContainsFunc(r.Revisions, func(v *history.Revision) bool { return v.NewEntries && v.Entries > entry && v.Selects(m) })
}
