package release

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
)

// An entry with the name KEY=VALUE is for the machines with that signed label. A machine's copy is stored under the label too,
// so no command finds it after the machine has lost the label. That copy also shows any later sync that the machine has moved.

// selectForEntries returns the selection for the new entries of these machines. If all machines of a label get its new
// entry, future machines with that label get it too.
func (b *Book) selectForEntries(r *history.Release, names []string, entries map[string]storage.Entry) history.Selection {
	selection := history.Selection{Names: slices.SortedFunc(slices.Values(names), nameset.Compare)}
	others := r.MachinesOf(history.Selection{Except: names})
	all := r.Candidates()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		switch {
		case !orderspec.IsLabelEntry(name):
		case slices.ContainsFunc(others, func(m *history.Machine) bool { return m.HasLabel(name) && all.Assign(m).Latest != nil }):
			b.client.Progress.Notef("fleet: other and new machines with %s keep its earlier entry; for all of them, use --again %[1]s", name)
		default:
			selection.Or = append(selection.Or, history.Selection{Selector: name})
		}
	}
	return selection
}

// planMoves gives each machine that has lost the label of its entry the entry of its new label. That is a revision as for
// --again, because a machine refuses an entry from an earlier set. It fills s.moved with the names of the new entries by
// machine ID. The name is empty if the machine has no entry now.
func (s *syncRun) planMoves(ctx context.Context) error {
	r := s.release
	if !r.HasRings || !r.Exists() || !r.IsComplete() {
		return nil
	}
	machines, err := planner.Survey(r)
	if err != nil {
		return err
	}
	byVersion := map[*history.Revision][]planner.MachineState{}
	all := r.Candidates()
	for _, m := range machines {
		a := all.Assign(m.Machine) // the new entry outlasts a freeze, so it must be the latest
		v := a.Target
		if a.Latest.State == history.Unproven {
			v = a.Latest
		}
		isNew := m.Has.Number == 0 && len(m.Report.Orders) == 0
		if s.opts.Concerns(m.Machine) && !isNew {
			byVersion[v] = append(byVersion[v], m)
		}
	}
	s.moved = map[string]string{}
	for _, v := range all {
		if len(byVersion[v]) == 0 || v.Entries == 0 || r.CheckNotHeld(v) != nil {
			continue
		}
		if err := s.planMovesIn(ctx, v, byVersion[v]); err != nil {
			return err
		}
	}
	return nil
}

// planMovesIn is planMoves for the machines of one version.
func (s *syncRun) planMovesIn(ctx context.Context, v *history.Revision, machines []planner.MachineState) error {
	r := s.release
	byOrigin := map[int64]replacement{}
	for _, m := range machines {
		lost, err := s.sender.lostLabelOf(ctx, r, cmp.Or(r.FrozenAt(m.Machine), v), m.Machine)
		if err != nil && fault.CodeOf(err) != history.CodeMissing { // the orders that need lost entries report them
			return err
		}
		if lost == "" {
			continue
		}
		entry, err := s.sender.entryOf(ctx, r, v, m.Name)
		switch {
		case err != nil && fault.CodeOf(err) != orderspec.CodeEntryAmbiguous:
			return err
		case entry.name != "":
			byOrigin[entry.origin] = byOrigin[entry.origin].withCopy(m.Name, entry)
		case s.opts.Only != nil: // cron would repeat this for ever
			s.client.Progress.Notef("fleet: warning: %s has left %s, and needs a new entry of %s; add it with: fleet release sync %[3]s --each DIR", m.DisplayName(), lost, r.Name)
		}
		s.moved[m.ID] = entry.name
	}
	for _, origin := range slices.Sorted(maps.Keys(byOrigin)) {
		if err := s.storeNewEntries(ctx, r, v, byOrigin[origin]); err != nil {
			return err
		}
	}
	return nil
}

// withCopy adds the entry of a machine that has moved. All copies must have the same origin.
func (n replacement) withCopy(machine string, entry namedEntry) replacement {
	if n.entries == nil {
		n.entries = map[string]storage.Entry{}
	}
	n.machines.Names = append(n.machines.Names, machine)
	n.entries[entry.name] = storage.Entry{Archive: entry.archive, Digest: rand.Text()}
	n.copiedFrom = entry.origin
	return n
}

// lostLabelOf returns the label whose entry was last sealed for a machine, if the machine no longer has that label.
func (s *sender) lostLabelOf(ctx context.Context, r *history.Release, v *history.Revision, m *history.Machine) (string, error) {
	oneTime, err := s.client.Plane.Admissions().OneTimeKeys(m.ID)
	if err != nil {
		return "", err
	}
	to := batch.EachReceiver{OneTime: oneTime.Address}
	to.Address, _ = order.ParseAddress(m.Address) // nothing is sealed for a missing address
	for _, source := range r.SetsFor(v, m) {
		forNamed := source.NewEntries && source.Content != nil && source.Selection().NamesOnly()
		if source.Entries == 0 || (forNamed && !source.Selects(m)) {
			continue
		}
		set := s.entriesOf(r, source)
		if err := set.ReadCopies(ctx); err != nil || set.IsSealedFor(to, m.Name) {
			return "", err
		}
		if err := set.ReadEntries(ctx); err != nil {
			return "", err
		}
		_, isCurrent := set.ByName[m.Name]
		for name := range set.ByName {
			isSealed := orderspec.IsLabelEntry(name) && set.IsSealedFor(to, name)
			if isSealed && !m.HasLabel(name) {
				return name, nil
			}
			isCurrent = isCurrent || isSealed || (forNamed && m.HasLabel(name))
		}
		if isCurrent {
			break
		}
	}
	return "", nil
}

// nameNewEntries adds the entries of the machines that have moved to their lines of the plan.
func (s *syncRun) nameNewEntries() {
	for i, o := range s.plan.Outcomes {
		if name := s.moved[o.ID]; name != "" && o.Action == planner.Installs {
			s.plan.Outcomes[i].Reason = strings.TrimSuffix("with the entry "+name+", "+o.Reason, ", ")
		}
	}
}
