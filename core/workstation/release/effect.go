package release

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// Effect says what a publication or promotion does to the machines of a release.
type Effect struct {
	Machines  []lookup.Machine // those that get the version
	Overtakes []Group          // the pilots among them
	Others    []Group          // the machines that do not get it
	// Drops means that the others leave the release once the version is good. NeedsUpgrade means that nobody has asked for that.
	Drops, NeedsUpgrade bool
	Notes               []string // warnings, each a line
}

// Group names the machines that should have one version.
type Group struct {
	Version string
	Names   []string
}

// Preview returns the effect of a draft, and changes nothing.
func (b *Book) Preview(draft Draft) (Effect, error) {
	r := b.Release(draft.Name)
	machines, err := b.chooseFor(r, draft)
	if err != nil {
		return Effect{}, err
	}
	if v := r.lastNamed(draft.Version); b.repeats(r, v, draft) {
		machines = keep(machines, func(m *machine) bool { return m.has(r.Name).Number <= v.Number })
	}
	e := r.effectOn(machines, draft.Machines)
	e.Drops = draft.Only || !r.rings
	e.NeedsUpgrade = !draft.Only && !r.rings
	e.Notes = r.windowNotes(draft.Job.Work, machines)
	return e, nil
}

// effectOn returns the effect of a version for these machines.
func (r *Release) effectOn(machines []*machine, selection Selection) (e Effect) {
	all := r.candidates()
	gets := map[*machine]bool{}
	for _, m := range machines {
		gets[m] = true
		e.Machines = append(e.Machines, lookup.Machine{ID: m.ID, Name: m.label()})
	}
	getting, others := map[*Revision][]string{}, map[*Revision][]string{}
	for _, m := range r.machines {
		v := all.assign(m).target
		if v != nil && v.body == nil || gets[m] && v != nil && m.has(r.Name).Number > v.Mark().Number { // a job knows only what machines have
			v = r.revision(m.has(r.Name).Number)
		}
		switch {
		case v == nil || m.isRetired():
		case gets[m]:
			getting[v] = append(getting[v], m.label())
		default:
			others[v] = append(others[v], m.label())
		}
	}
	var oldest *Revision
	for _, v := range slices.Backward(r.history()) {
		e.Others = withGroup(e.Others, v.Version, others[v])
		if len(getting[v]) == 0 {
			continue
		}
		oldest = cmp.Or(oldest, v)
		sameRing := bytes.Equal(v.Scope, oldest.Scope) || v.body != nil && selection.isCoveredBy(v.Selection().parts())
		if !sameRing && v.Version != oldest.Version {
			e.Overtakes = withGroup(e.Overtakes, v.Version, getting[v])
		}
	}
	return e
}

func withGroup(groups []Group, version string, names []string) []Group {
	i := slices.IndexFunc(groups, func(g Group) bool { return g.Version == version })
	if i >= 0 {
		groups[i].Names = append(groups[i].Names, names...)
	} else if len(names) > 0 {
		groups = append(groups, Group{version, names})
	}
	return groups
}

// windowNotes warns if machines could install work at a time of day that the person seems to avoid.
func (r *Release) windowNotes(work batch.Work, machines []*machine) (notes []string) {
	if !work.Window.IsZero() {
		return nil
	}
	if !work.NotBefore.IsZero() {
		notes = append(notes, "fleet: machines that return or come later do not wait for the time of day in --not-before; for that, use --window 02:00-04:00")
	}
	all := r.candidates()
	for _, m := range machines {
		if v := all.assign(m).target; v != nil && v.body != nil && !v.body.Work.Window.IsZero() {
			return append(notes, fmt.Sprintf("fleet: %s has --window %s, and these orders have no window", v.Mark(), v.body.Work.Window))
		}
	}
	return notes
}
