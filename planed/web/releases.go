package web

import (
	"net/http"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// The standings of a machine in a release, in the sequence in which the page shows them.
var standings = []string{"failed", "unhealthy", "behind", "current"}

// shownRelease is a release with the machines that it selects by the plane's labels.
type shownRelease struct {
	Latest wire.ReleaseMark
	Good   *wire.ReleaseMark // nil if no version is good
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
	Order  *wire.OrderRecord // its latest order for a version that it lacks, or nil
}

func newShownRelease(r order.Release) *shownRelease {
	shown := &shownRelease{Latest: *r.Latest.Release}
	about := r.Latest
	if len(r.Good) > 0 {
		about = r.Good[0]
		shown.Good = about.Release
	}
	shown.Scope = scopeOf(&about)
	shown.selects = selectorOf(about)
	for _, standing := range standings {
		shown.Groups = append(shown.Groups, standingGroup{Standing: standing})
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

// add counts a machine. "last" is as releaseMachine.Order.
func (r *shownRelease) add(m *wire.Machine, last *wire.OrderRecord) {
	has, wanted := m.Release(r.Latest.Name), r.Latest
	if r.Good != nil {
		wanted = *r.Good
	}
	standing := "current"
	switch {
	case last != nil && last.Failed() && last.State != wire.OrderExpired:
		standing = "failed"
	case has.Unhealthy:
		standing = "unhealthy"
	case has.Number < wanted.Number:
		standing = "behind"
	}
	r.All++
	g := &r.Groups[slices.Index(standings, standing)]
	g.Count++
	absent := m.Presence != wire.Present
	if absent {
		g.Absent++
	}
	shown := releaseMachine{wire.MachinePlace{Name: m.Name, ID: m.ID}, has.Version, absent, last}
	at, _ := slices.BinarySearchFunc(g.Machines, shown, func(a, b releaseMachine) int { return a.Compare(b.MachinePlace) })
	g.Machines = slices.Insert(g.Machines, at, shown)
	g.Machines = g.Machines[:min(len(g.Machines), pageRows)]
}

// Bar returns the parts of the release's bar. The machines that are behind are the rest.
func (r *shownRelease) Bar() []barPart {
	count := func(standing string) int { return r.Groups[slices.Index(standings, standing)].Count }
	return inSequence([]barPart{{Class: "succeeded", Len: count("current")}, {Class: "cancelled", Len: count("unhealthy")}, {Class: "failed", Len: count("failed")}})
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
			out.Releases = append(out.Releases, newShownRelease(release))
		}
	}
	if len(out.Releases) == 0 {
		return out, nil
	}
	orders := lastOrders(found.Orders, now)
	inUse := map[string]bool{} // the plane hears of no removal if no machine has the release
	for key := range orders {
		inUse[key.release] = true
	}
	err = p.Store.EachMachine(r.Context(), func(row *machine.Row) error {
		m := row.View(p.Policy, p.Store.Epoch(), now)
		for _, has := range m.Releases {
			inUse[has.Name] = true
		}
		for _, release := range out.Releases {
			if !release.selects(&m) {
				continue
			}
			name := release.Latest.Name
			var last *wire.OrderRecord
			if o := orders[machineRelease{m.ID, name}]; o != nil && o.Terms.Release.Number > m.Release(name).Number {
				last = new(o.View(&m, m.Name, now, p.Store.Epoch().Opened))
			}
			release.add(&m, last)
		}
		return nil
	})
	out.Releases = slices.DeleteFunc(out.Releases, func(r *shownRelease) bool { return !inUse[r.Latest.Name] })
	return out, err
}

type machineRelease struct{ machine, release string }

// lastOrders returns the order of the highest version that was not cancelled, for each machine and release.
func lastOrders(sorted []*order.Order, now time.Time) map[machineRelease]*order.Order {
	last := map[machineRelease]*order.Order{}
	for _, o := range sorted {
		if o.StateAt(now) != wire.OrderCancelled {
			last[machineRelease{o.Machine, o.Terms.Release.Name}] = o
		}
	}
	return last
}
