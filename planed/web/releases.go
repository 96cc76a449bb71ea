package web

import (
	"net/http"
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// The standings of a machine in a release, in the sequence in which the page shows them.
var standings = []string{standing.Failed, standing.Unhealthy, standing.Behind, standing.Current}

// shownRelease is a release with the machines that it selects by the plane's labels.
type shownRelease struct {
	standing.Release
	Scope  string
	All    int
	Groups []standingGroup // one for each of the standings

	selects func(*wire.Machine) bool
}

// standingGroup counts the machines with one standing, and has the first pageRows of them.
type standingGroup struct {
	Standing      string
	Count, Absent int
	Machines      []releaseMachine
}

// More returns how many machines the group does not name.
func (g standingGroup) More() int { return g.Count - len(g.Machines) }

// releaseMachine is one machine of a standingGroup.
type releaseMachine struct {
	wire.MachinePlace
	Has    string // the version, or ""
	Absent bool
	Order  *wire.OrderRecord // see standing.Machine
}

// newShownRelease shows the machines of the last good version, and those of a version that is being tried. "closed" is as in
// store.Releases.
func newShownRelease(r order.Release, closed bool) *shownRelease {
	shown := &shownRelease{Release: standing.Release{Latest: *r.Latest.Release, Trying: !closed}}
	target := r.Latest
	if len(r.Good) > 0 {
		target = r.Good[0]
		shown.Good = target.Release
		shown.Trying = !closed && shown.Good.Number < shown.Latest.Number
	}
	shown.Scope = scopeOf(&target)
	ofTarget, ofLatest := selectorOf(target), selectorOf(r.Latest)
	shown.selects = func(m *wire.Machine) bool {
		neverJoins := m.Admission != nil && m.Admission.Expired
		_, replaced := m.Labels[naming.ReplacedLabel]
		return !neverJoins && !replaced && (ofTarget(m) || shown.Trying && ofLatest(m))
	}
	for _, state := range standings {
		shown.Groups = append(shown.Groups, standingGroup{Standing: state})
	}
	return shown
}

// selectorOf returns the test for the machines of a release. A selector that the plane cannot read selects none.
func selectorOf(about wire.BatchAbout) func(*wire.Machine) bool {
	if about.Selector == "" {
		named := map[string]bool{}
		for _, name := range about.Names {
			named[name] = true
		}
		return func(m *wire.Machine) bool { return about.All || named[m.Name] || named[m.ID] }
	}
	plain, sets, splitErr := wire.SplitSelector(about.Selector)
	terms, parseErr := wire.ParseSelector(plain)
	return func(m *wire.Machine) bool {
		outside := func(s wire.LabelSet) bool { return !s.Match(m.Labels) }
		return splitErr == nil && parseErr == nil && terms.Match(m.Labels) && !slices.ContainsFunc(sets, outside)
	}
}

// add counts a machine with its wire.ReleaseMachine.Orders.
func (r *shownRelease) add(m *wire.Machine, orders []wire.OrderRecord) {
	has := m.Release(r.Latest.Name)
	stands := r.Of(has, orders)
	r.All++
	g := &r.Groups[slices.Index(standings, stands.State)]
	g.Count++
	absent := m.Presence != wire.Present
	if absent {
		g.Absent++
	}
	shown := releaseMachine{wire.MachinePlace{Name: m.Name, ID: m.ID}, has.Version, absent, stands.Order}
	at, _ := slices.BinarySearchFunc(g.Machines, shown, func(a, b releaseMachine) int { return a.Compare(b.MachinePlace) })
	g.Machines = slices.Insert(g.Machines, at, shown)
	g.Machines = g.Machines[:min(len(g.Machines), pageRows)]
}

// Bar returns the parts of the release's bar. The machines that are behind are the rest.
func (r *shownRelease) Bar() []barPart {
	count := func(state string) int { return r.Groups[slices.Index(standings, state)].Count }
	return inSequence([]barPart{{Class: "succeeded", Len: count(standing.Current)}, {Class: "cancelled", Len: count(standing.Unhealthy)},
		{Class: "failed", Len: count(standing.Failed)}})
}

// releaseList is the data for the Releases page.
type releaseList struct{ Releases []*shownRelease }

// releases handles GET /releases.
func (p *Pages) releases(r *http.Request, v visitor) (any, error) {
	now := p.Now()
	found, err := p.Store.Releases(r.Context(), v.by(), now)
	if err != nil {
		return nil, err
	}
	out := &releaseList{}
	for _, release := range found.Releases {
		if !release.Latest.Release.Removes() {
			out.Releases = append(out.Releases, newShownRelease(release, found.Closed[release.Latest.Release.Name]))
		}
	}
	if len(out.Releases) == 0 {
		return out, nil
	}
	orders := map[string][]*order.Order{}
	inUse := map[string]bool{} // the plane hears of no removal if no machine has the release
	for _, o := range found.Orders {
		orders[o.Machine] = append(orders[o.Machine], o)
		if o.StateAt(now) != wire.OrderCancelled {
			inUse[o.Terms.Release.Name] = true
		}
	}
	err = p.Store.EachMachine(r.Context(), func(row *machine.Row) error {
		m := row.View(p.Policy, p.Store.Epoch(), now)
		for _, has := range m.Releases {
			inUse[has.Name] = true
		}
		lacked := order.ViewLacked(orders[m.ID], &m, now, p.Store.Epoch().Opened)
		for _, release := range out.Releases {
			if release.selects(&m) {
				release.add(&m, lacked)
			}
		}
		return nil
	})
	out.Releases = slices.DeleteFunc(out.Releases, func(r *shownRelease) bool { return !inUse[r.Latest.Name] })
	return out, err
}
