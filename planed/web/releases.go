package web

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// The standings of a machine in a release, in the sequence in which the page shows them.
var standings = []string{releasestate.Failed, releasestate.Unhealthy, releasestate.Behind, releasestate.Ahead, releasestate.Frozen, releasestate.Current}

// shownRelease is a release with the machines that it selects by the plane's labels.
type shownRelease struct {
	releasestate.Release
	Scope  string
	All    int
	Groups []releaseStateGroup // one for each of the standings

	latestRing *shownVersionRing
	goodRings  []*shownVersionRing // the latest first
	// stranded has the machines that are not at the right version, and that no order will bring there, by their standing.
	stranded map[string][]wire.MachineSortKey
}

// shownVersionRing is a version with its selection.
type shownVersionRing struct {
	wire.ReleaseMark
	Scope string
	Count int // of the machines that should have it

	usesNames        bool // a rename can change whether the selection matches
	selectsUnderName func(m *wire.Machine, name string) bool
}

// releaseCandidate is a machine with the facts that decide which versions select it.
type releaseCandidate struct {
	*wire.Machine
	formerNames []string
	orders      []wire.OrderRecord // see wire.ReleaseMachine.Orders
}

// selects reports whether the version is for a machine. A release follows a device through a rename. A former name counts
// only if the version has reached the machine, because it may have been published for the name's next holder.
func (ring *shownVersionRing) selects(m releaseCandidate) bool {
	selectsUnder := func(name string) bool { return ring.selectsUnderName(m.Machine, name) }
	if selectsUnder(m.Name) {
		return true
	}
	wasReached := m.Release(ring.Name).Number >= ring.Number || releasestate.OrderForVersion(m.orders, ring.ReleaseMark) != nil
	return wasReached && slices.ContainsFunc(m.formerNames, selectsUnder)
}

// releaseStateGroup counts the machines with one standing, and has the first pageRows of them.
type releaseStateGroup struct {
	Standing      string
	Count, Absent int
	Machines      []releaseMachine
}

// More returns how many machines the group does not name.
func (g releaseStateGroup) More() int { return g.Count - len(g.Machines) }

// releaseMachine is one machine of a releaseStateGroup.
type releaseMachine struct {
	wire.MachineSortKey
	Has    string // the version, or ""
	Absent bool
	Order  *wire.OrderRecord // see releasestate.MachineStatus
}

// newShownRelease shows the machines of the good versions, and those of a version that is being tried. "closed" is as in
// store.Releases.
func newShownRelease(r order.Release, closed bool) *shownRelease {
	shown := &shownRelease{Latest: *r.LatestVersion.Release, LatestOnTrial: !closed, latestRing: newShownRing(r.LatestVersion)}
	shown.Scope = shown.latestRing.Scope
	shown.stranded = map[string][]wire.MachineSortKey{}
	var floor int64
	for _, about := range r.GoodVersions {
		if about.Release.Number < floor {
			break
		}
		shown.goodRings = append(shown.goodRings, newShownRing(about))
		if about.Ring == nil || !about.Ring.OthersKeepEarlier {
			floor = about.Release.Number
		}
	}

	if len(r.GoodVersions) > 0 {
		shown.Scope = shown.goodRings[0].Scope
		shown.LastGood = r.GoodVersions[0].Release
		shown.LatestOnTrial = !closed && shown.LastGood.Number < shown.Latest.Number
	}

	for _, state := range standings {
		shown.Groups = append(shown.Groups, releaseStateGroup{Standing: state})
	}

	return shown
}

func newShownRing(about wire.BatchAbout) *shownVersionRing {
	var words []string
	var tests []func(*wire.Machine, string) bool
	for _, scope := range about.Scopes() {
		text := describeSelection(&wire.BatchAbout{LabelSelector: scope.LabelSelector, MachineNames: scope.Names,
			All: scope.LabelSelector == "" && len(scope.Names) == 0})
		if len(scope.Except) > 0 {
			text += " except " + abbreviateNames(scope.Except, len(scope.Except))
		}
		words = append(words, text)
		tests = append(tests, scopeMatcher(scope))
	}

	selects := func(m *wire.Machine, name string) bool {
		return slices.ContainsFunc(tests, func(test func(*wire.Machine, string) bool) bool { return test(m, name) })
	}
	usesNames := slices.ContainsFunc(about.Scopes(), func(s wire.ReleaseScope) bool { return len(s.Names) > 0 })
	return &shownVersionRing{ReleaseMark: *about.Release, Scope: strings.Join(words, " or "), usesNames: usesNames, selectsUnderName: selects}
}

// Rings returns the good versions that machines should have, unless that is only the last one.
func (r *shownRelease) Rings() []*shownVersionRing {
	rings := slices.DeleteFunc(slices.Clone(r.goodRings), func(ring *shownVersionRing) bool { return ring.Count == 0 && ring != r.goodRings[0] })
	if len(rings) < 2 {
		return nil
	}
	return rings
}

func (r *shownRelease) usesNames() bool {
	return r.latestRing.usesNames || slices.ContainsFunc(r.goodRings, func(ring *shownVersionRing) bool { return ring.usesNames })
}

// scopeMatcher returns the test for the machines of a scope. A selector that the plane cannot read selects none.
func scopeMatcher(scope wire.ReleaseScope) func(m *wire.Machine, name string) bool {
	named, excepted := nameMatcher(scope.Names), nameMatcher(scope.Except)
	plain, sets, splitErr := wire.SplitLabelSets(scope.LabelSelector)
	terms, parseErr := wire.ParseSelector(plain)
	return func(m *wire.Machine, name string) bool {
		if splitErr != nil || parseErr != nil {
			return false
		}
		outside := func(s wire.LabelSetCondition) bool { return !s.Match(m.Labels) }
		if !terms.Match(m.Labels) || slices.ContainsFunc(sets, outside) {
			return false
		}
		isIncluded := len(scope.Names) == 0 || named(name, m.ID)
		return isIncluded && !excepted(name, m.ID)
	}
}

// maxPatterns limits the work that one list of names causes for each machine.
const maxPatterns = 32

// nameMatcher returns the test for a list of names, IDs and patterns.
func nameMatcher(words []string) func(name, id string) bool {
	exact := map[string]bool{}
	var patterns []string
	for _, word := range words {
		exact[word] = true
		if nameset.HasWildcard(word) && len(patterns) < maxPatterns {
			patterns = append(patterns, word)
		}
	}
	return func(name, id string) bool {
		return exact[name] || exact[id] || slices.ContainsFunc(patterns, func(pattern string) bool { return nameset.Match(pattern, name) })
	}
}

// assignToRing returns the versions that select a machine, and counts it for its ring.
func (r *shownRelease) assignToRing(m releaseCandidate) (versions releasestate.Release, belongs bool) {
	_, replaced := m.Labels[naming.ReplacedByLabel]
	admissionExpired := m.Admission != nil && m.Admission.Expired
	if replaced || admissionExpired {
		return versions, false
	}

	if i := slices.IndexFunc(r.goodRings, func(ring *shownVersionRing) bool { return ring.selects(m) }); i >= 0 {
		r.goodRings[i].Count++
		versions = releasestate.Release{Latest: r.goodRings[i].ReleaseMark, LastGood: &r.goodRings[i].ReleaseMark}
		belongs = true
	}

	if r.latestRing.selects(m) {
		versions.Latest, versions.LatestOnTrial = r.Latest, r.LatestOnTrial
		belongs = belongs || r.LatestOnTrial || r.LastGood == nil
	}

	return versions, belongs
}

// countMachine counts a machine, if it belongs to the release.
func (r *shownRelease) countMachine(m releaseCandidate) {
	versions, belongs := r.assignToRing(m)
	if !belongs {
		return
	}

	has := m.Release(r.Latest.Name)
	stands := versions.MachineStatus(has, m.orders)
	if has.Version != "" && releasestate.IsFrozen(m.Labels, has.Name) {
		stands.State = stands.StateWhileFrozen(has)
	}

	needsOrder := stands.NeedsLastGood || stands.NeedsNewTrialOrder
	isLeftBehind := stands.State == releasestate.Behind && stands.OpenOrFailedOrder == nil && needsOrder
	isStranded := isLeftBehind || stands.State == releasestate.Failed
	hasJoined := m.Presence != wire.Never // the others have a card of their own
	if hasJoined && isStranded {
		r.stranded[stands.State] = append(r.stranded[stands.State], wire.MachineSortKey{Name: m.Name, ID: m.ID})
	}

	r.All++
	g := &r.Groups[slices.Index(standings, stands.State)]
	g.Count++

	absent := m.Presence != wire.Present
	if absent {
		g.Absent++
	}

	shown := releaseMachine{wire.MachineSortKey{Name: m.Name, ID: m.ID}, has.Version, absent, stands.OpenOrFailedOrder}
	at, _ := slices.BinarySearchFunc(g.Machines, shown, func(a, b releaseMachine) int { return a.Compare(b.MachineSortKey) })
	g.Machines = slices.Insert(g.Machines, at, shown)
	g.Machines = g.Machines[:min(len(g.Machines), pageRows)]
}

// Bar returns the parts of the release's bar. The machines that are behind, ahead or frozen are the rest.
func (r *shownRelease) Bar() []progressBarPart {
	count := func(state string) int { return r.Groups[slices.Index(standings, state)].Count }
	return stackBarParts([]progressBarPart{{Class: "succeeded", Len: count(releasestate.Current)}, {Class: "cancelled", Len: count(releasestate.Unhealthy)},
		{Class: "failed", Len: count(releasestate.Failed)}})
}

// releaseList is the data for the Releases page.
type releaseList struct{ Releases []*shownRelease }

// releaseListData handles GET /releases.
func (p *Pages) releaseListData(r *http.Request, v signedInUser) (any, error) {
	return p.readReleases(r.Context(), v)
}

// readReleases returns the releases that are in use, with their machines.
func (p *Pages) readReleases(ctx context.Context, v signedInUser) (*releaseList, error) {
	return p.readReleasesAmong(ctx, v, func(count func(wire.Machine)) error {
		return p.Store.EachMachine(ctx, func(row *machine.Row) error {
			count(row.View(p.MachinePolicy, p.Store.Epoch(), p.Now()))
			return nil
		})
	})
}

// failedReleases returns, by machine ID, the names of the releases that these machines have failed to install.
func (p *Pages) failedReleases(ctx context.Context, v signedInUser, machines []shownMachine) (map[string][]string, error) {
	list, err := p.readReleasesAmong(ctx, v, func(count func(wire.Machine)) error {
		for _, m := range machines {
			count(m.Machine)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return list.failedByMachine(), nil
}

// failedByMachine returns the names of the failed releases, by machine ID.
func (list *releaseList) failedByMachine() map[string][]string {
	failed := map[string][]string{}
	for _, release := range list.Releases {
		for _, m := range release.stranded[releasestate.Failed] {
			failed[m.ID] = append(failed[m.ID], release.Latest.Name)
		}
	}
	return failed
}

// readReleasesAmong is like readReleases, but considers only the machines that eachMachine passes to count.
func (p *Pages) readReleasesAmong(ctx context.Context, v signedInUser, eachMachine func(count func(wire.Machine)) error) (*releaseList, error) {
	now := p.Now()
	found, err := p.Store.Releases(ctx, v.requester(), now)
	if err != nil {
		return nil, err
	}

	out := &releaseList{}
	for _, release := range found.Releases {
		if !release.LatestVersion.Release.IsRemoval() {
			out.Releases = append(out.Releases, newShownRelease(release, found.LatestBatchClosed[release.LatestVersion.Release.Name]))
		}
	}

	if len(out.Releases) == 0 {
		return out, nil
	}

	var formerNames map[string][]string
	if slices.ContainsFunc(out.Releases, (*shownRelease).usesNames) {
		if formerNames, err = p.Store.FormerMachineNames(ctx); err != nil {
			return nil, err
		}
	}

	orders := map[string][]*order.Order{}
	inUse := map[string]bool{} // the plane hears of no removal if no machine has the release
	for _, o := range found.LatestOrders {
		orders[o.Machine] = append(orders[o.Machine], o)
		if o.StateAt(now) != wire.OrderCancelled {
			inUse[o.Extra.Release.Name] = true
		}
	}

	err = eachMachine(func(m wire.Machine) {
		for _, has := range m.Releases {
			inUse[has.Name] = true
		}
		lacked := order.ViewMissingVersionOrders(orders[m.ID], &m, now, p.Store.Epoch().StoreOpenedAt)
		for _, release := range out.Releases {
			release.countMachine(releaseCandidate{Machine: &m, formerNames: formerNames[m.ID], orders: lacked})
		}
	})

	out.Releases = slices.DeleteFunc(out.Releases, func(r *shownRelease) bool { return !inUse[r.Latest.Name] })
	return out, err
}
