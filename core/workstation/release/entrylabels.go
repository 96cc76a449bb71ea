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
)

// An entry with the name KEY=VALUE is for the machines with that signed label. A machine's copy is stored under the label too,
// so no command finds it after the machine has lost the label. That copy also shows any later sync that the machine has moved.

// hasLabel takes KEY=VALUE.
func (m *machine) hasLabel(label string) bool {
	key, value, isLabel := strings.Cut(label, "=")
	own, has := m.Labels[key]
	return isLabel && has && own == value
}

// labelsOrNone accepts nil, which stands for a future machine.
func (m *machine) labelsOrNone() map[string]string {
	if m == nil {
		return nil
	}
	return m.Labels
}

// hasMachineFor reports whether the name of an entry is the name or a label of a machine.
func (r *Release) hasMachineFor(name string) bool {
	return slices.ContainsFunc(r.machines, func(m *machine) bool { return m.Name == name || m.hasLabel(name) })
}

// selectForEntries returns the selection for the new entries of these machines. If all machines of a label get its new
// entry, future machines with that label get it too.
func (b *Book) selectForEntries(r *Release, names []string, entries map[string]eachEntry) Selection {
	selection := Selection{Names: slices.SortedFunc(slices.Values(names), nameset.Compare)}
	others := r.machinesOf(Selection{Except: names})
	all := r.candidates()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		switch {
		case !orderspec.IsLabelEntry(name):
		case slices.ContainsFunc(others, func(m *machine) bool { return m.hasLabel(name) && all.assign(m).latest != nil }):
			b.client.Progress.Notef("fleet: other and new machines with %s keep its earlier entry; for all of them, use --again %[1]s", name)
		default:
			selection.Or = append(selection.Or, Selection{Selector: name})
		}
	}
	return selection
}

// planMoves gives each machine that has lost the label of its entry the entry of its new label. That is a revision as for
// --again, because a machine refuses an entry from an earlier set. It fills s.moved with the names of the new entries by
// machine ID. The name is empty if the machine has no entry now.
func (s *syncRun) planMoves(ctx context.Context) error {
	r := s.release
	if !r.rings || !r.exists() || !r.isComplete() {
		return nil
	}
	machines, err := r.survey()
	if err != nil {
		return err
	}
	byVersion := map[*Revision][]machineState{}
	all := r.candidates()
	for _, m := range machines {
		a := all.assign(m.machine) // the new entry outlasts a freeze, so it must be the latest
		v := a.target
		if a.latest.state == Unproven {
			v = a.latest
		}
		isNew := m.has.Number == 0 && len(m.report.Orders) == 0
		if s.opts.concerns(m.machine) && !isNew {
			byVersion[v] = append(byVersion[v], m)
		}
	}
	s.moved = map[string]string{}
	for _, v := range all {
		if len(byVersion[v]) == 0 || v.Entries == 0 || r.checkNotHeld(v) != nil {
			continue
		}
		if err := s.planMovesIn(ctx, v, byVersion[v]); err != nil {
			return err
		}
	}
	return nil
}

// planMovesIn is planMoves for the machines of one version.
func (s *syncRun) planMovesIn(ctx context.Context, v *Revision, machines []machineState) error {
	r := s.release
	byOrigin := map[int64]replacement{}
	for _, m := range machines {
		lost, err := s.sender.lostLabelOf(ctx, r, cmp.Or(r.frozenAt(m.machine), v), m.machine)
		if err != nil && fault.CodeOf(err) != CodeMissing { // the orders that need lost entries report them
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
			s.client.Progress.Notef("fleet: warning: %s has left %s, and needs a new entry of %s; add it with: fleet release sync %[3]s --each DIR", m.label(), lost, r.Name)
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
		n.entries = map[string]eachEntry{}
	}
	n.machines.Names = append(n.machines.Names, machine)
	n.entries[entry.name] = eachEntry{entry.archive, rand.Text()}
	n.copiedFrom = entry.origin
	return n
}

// lostLabelOf returns the label whose entry was last sealed for a machine, if the machine no longer has that label.
func (s *sender) lostLabelOf(ctx context.Context, r *Release, v *Revision, m *machine) (string, error) {
	oneTime, err := s.client.Plane.Admissions().OneTimeKeys(m.ID)
	if err != nil {
		return "", err
	}
	to := batch.EachReceiver{OneTime: oneTime.Address}
	to.Address, _ = order.ParseAddress(m.address) // nothing is sealed for a missing address
	for _, source := range r.setsFor(v, m) {
		forNamed := source.NewEntries && source.body != nil && source.Selection().namesOnly()
		if source.Entries == 0 || (forNamed && !source.selects(m)) {
			continue
		}
		set := s.entriesOf(r, source)
		if err := set.readCopies(ctx); err != nil || set.isSealedFor(to, m.Name) {
			return "", err
		}
		if err := set.readEntries(ctx); err != nil {
			return "", err
		}
		_, isCurrent := set.entries[m.Name]
		for name := range set.entries {
			isSealed := orderspec.IsLabelEntry(name) && set.isSealedFor(to, name)
			if isSealed && !m.hasLabel(name) {
				return name, nil
			}
			isCurrent = isCurrent || isSealed || (forNamed && m.hasLabel(name))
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
		if name := s.moved[o.ID]; name != "" && o.Action == Installs {
			s.plan.Outcomes[i].Reason = strings.TrimSuffix("with the entry "+name+", "+o.Reason, ", ")
		}
	}
}
