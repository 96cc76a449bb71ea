package web

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

const (
	cardRows  = 8  // maximum number of machines or orders on one card
	maxGroups = 24 // maximum number of group cards; there is one per label value
	maxKeys   = 20 // maximum number of label keys offered for grouping
)

// overviewPage is the data for the Overview page.
type overviewPage struct {
	store.Counts
	Problems    []alertkind.Problem // of the server
	Attention   []machineCard
	Stragglers  map[string]machineCard // by the kind of material
	Failed      []failureGroup
	FailedCount int
	Stuck       []wire.MachineSortKey
	Paused      []shownBatch
	Expiring    []wire.Expiry
	By          string   // the label key to group by
	Keys        []string // the labels in use
	Groups      []machineCard
}

// machineCard is a box on the Overview page that previews a list of machines.
type machineCard struct {
	Title, Link string
	Count       int
	Machines    []shownMachine

	releaseProblemByID map[string]string
}

// cardRow is one machine on a card.
type cardRow struct {
	wire.Machine
	Class, Summary string
}

// Rows returns the machines with their most important state. A machine with a problem is never just ready.
func (c machineCard) Rows() (rows []cardRow) {
	for _, m := range c.Machines {
		state := displayState(m)
		row := cardRow{m.Machine, state, state}
		blocker := slices.IndexFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return b.Blocks() })
		warning := slices.IndexFunc(m.Readiness.Blockers, isConcern)

		switch {
		case state == wire.Blocked && blocker >= 0:
			row.Summary = m.Readiness.Blockers[blocker].Code
		case state == "silent":
			row.Summary = "last check-in " + ago(m.LastCheckAgeS)
		case state != wire.Ready:
		case warning >= 0:
			row.Class, row.Summary = "warned", m.Readiness.Blockers[warning].Code
		case c.releaseProblemByID[m.ID] != "":
			row.Class, row.Summary = "warned", c.releaseProblemByID[m.ID]
		}

		rows = append(rows, row)
	}
	return rows
}

// isConcern reports whether a blocker or warning puts a machine among those that need attention.
func isConcern(b wire.Blocker) bool {
	return slices.ContainsFunc(attention.IndexedConcernKinds, func(k alertkind.Kind) bool { return k.MachineConcern.BlockerFilter == b.Code })
}

func (p *Pages) buildMachineCard(ctx context.Context, title string, count int, sel store.Selection, query url.Values) (c machineCard, err error) {
	c = machineCard{Title: title, Link: "/machines?" + query.Encode(), Count: count}
	c.Machines, _, err = p.findMachines(ctx, machineFilter{selection: sel}, wire.MachineSortKey{}, cardRows)
	return c, err
}

// overviewData handles GET /. The query parameter "by" names the label to group by.
func (p *Pages) overviewData(r *http.Request, v signedInUser) (_ any, err error) {
	ctx, out := r.Context(), &overviewPage{By: r.FormValue("by")}
	if out.Keys, err = p.Store.CompleteLabels(ctx, "", maxKeys); err != nil {
		return nil, err
	}

	out.Keys = slices.DeleteFunc(out.Keys, func(key string) bool { return key == naming.SilenceLabel }) // it is a setting
	if out.By != "" && wire.CheckName(out.By) != nil {
		return nil, badURLError("label")
	}
	if out.By == "" && len(out.Keys) > 0 {
		out.By = out.Keys[max(0, slices.Index(out.Keys, "env"))]
	}

	all := p.withPolicyAndNow(store.Selection{})
	stats, err := p.Store.MachineStats(ctx, all, out.By)
	if err != nil {
		return nil, err
	}

	out.Counts = stats.Counts
	finder := attention.Finder{Orders: p.Store, Policy: p.MachinePolicy, By: v.requester(), Now: all.Now}
	if err := p.addAttentionCards(ctx, out, finder, stats); err != nil {
		return nil, err
	}

	if out.Stragglers, err = p.rotationStragglers(ctx); err != nil {
		return nil, err
	}

	var failed []*order.Order
	err = finder.EachUnresolvedFailure(ctx, func(o *order.Order) {
		out.FailedCount++
		if len(failed) < wire.MaxPageSize {
			failed = append(failed, o)
		}
	})
	if err != nil {
		return nil, err
	}

	out.Failed = p.groupFailures(ctx, failed, finder.Now)
	paused, err := finder.PausedBatches(ctx)
	if err != nil {
		return nil, err
	}

	for _, b := range paused {
		out.Paused = append(out.Paused, newShownBatch(b))
	}

	if out.Expiring, err = p.ExpiryWatch.Expiring(ctx, v.requester(), p.Now()); err != nil {
		return nil, err
	}
	if out.Problems, err = p.serverProblems(ctx, v); err != nil {
		return nil, err
	}

	if out.Groups, err = p.labelGroupCards(ctx, stats, out.By); err != nil {
		return nil, err
	}

	return out, p.addReleaseProblems(ctx, out, v)
}

// addReleaseProblems adds cards for the machines that no order will bring to their version, and marks them on all cards.
func (p *Pages) addReleaseProblems(ctx context.Context, out *overviewPage, v signedInUser) error {
	list, err := p.readReleases(ctx, v)
	if err != nil {
		return err
	}

	problemByID := map[string]string{}
	for _, release := range list.Releases {
		for _, kind := range []struct{ standing, title string }{
			{releasestate.Failed, "Failed to install %s"},
			{releasestate.Behind, "Behind on %s, with no order"},
		} {
			machines := release.stranded[kind.standing]
			for _, m := range machines {
				problemByID[m.ID] = cmp.Or(problemByID[m.ID], kind.standing)
			}
			if len(machines) == 0 {
				continue
			}

			slices.SortFunc(machines, wire.MachineSortKey.Compare)
			c := machineCard{Title: fmt.Sprintf(kind.title, release.Latest.Name), Link: "/releases", Count: len(machines)}
			if c.Machines, err = p.readMachines(ctx, machineFilter{}, machines[:min(len(machines), cardRows)]); err != nil {
				return err
			}
			out.Attention = append(out.Attention, c)
		}
	}

	for _, cards := range [][]machineCard{out.Attention, out.Groups} {
		for i := range cards {
			cards[i].releaseProblemByID = problemByID
		}
	}
	return nil
}

// failureGroup stands for the orders of one batch that have failed in the same way.
type failureGroup struct {
	shownOrder        // the latest one
	Machines   string // their names
}

// groupFailures returns up to cardRows groups, in the sequence of their first orders.
func (p *Pages) groupFailures(ctx context.Context, failed []*order.Order, now time.Time) (groups []failureGroup) {
	type failureCause struct {
		submitter, batch, state, code, phase string
		exit                                 int
	}

	var causes []failureCause
	ordersByCause := map[failureCause][]*order.Order{}
	for _, o := range failed {
		c := failureCause{o.Submitter, o.BatchOrID(), o.StateAt(now), o.Code, o.Extra.Phase, 0}
		if o.Exit != nil {
			c.exit = *o.Exit
		}
		if ordersByCause[c] == nil {
			causes = append(causes, c)
		}
		ordersByCause[c] = append(ordersByCause[c], o)
	}

	for _, c := range causes[:min(len(causes), cardRows)] {
		all := ordersByCause[c]
		first := p.toShownOrders(ctx, all[:min(len(all), maxNames)], now)
		var names []string
		for _, o := range first {
			names = append(names, o.MachineName)
		}
		slices.Sort(names)
		groups = append(groups, failureGroup{first[0], abbreviateNames(names, len(all))})
	}

	return groups
}

func (p *Pages) serverProblems(ctx context.Context, v signedInUser) (all []alertkind.Problem, _ error) {
	if p.ServerOverview == nil {
		return nil, nil
	}
	doc, err := p.ServerOverview(ctx, v.requester())
	for _, kind := range alertkind.Kinds {
		all = append(all, kind.FindProblems(&doc, p.Now())...)
	}
	return all, err
}

func (p *Pages) addAttentionCards(ctx context.Context, out *overviewPage, finder attention.Finder, stats store.MachineStats) error {
	concerns, err := finder.MachineConcerns(ctx, p.Store, stats, cardRows)
	if err != nil {
		return err
	}

	for _, concern := range concerns {
		if concern.Kind == wire.ConcernStuck {
			out.Stuck = concern.FirstMachines
			continue
		}
		c := machineCard{Title: alertkind.ByName(concern.Kind).MachineConcern.Title,
			Link: "/machines?state=" + stateFilterKey(concern.Kind), Count: concern.Count}
		if c.Machines, err = p.readMachines(ctx, machineFilter{}, concern.FirstMachines); err != nil {
			return err
		}
		out.Attention = append(out.Attention, c)
	}

	return nil
}

// rotationStragglers returns, for each rotation in progress, the first few machines that still use the old version.
func (p *Pages) rotationStragglers(ctx context.Context) (map[string]machineCard, error) {
	all := map[string]machineCard{}
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		s, err := p.Store.RotationState(ctx, kind)
		if err != nil {
			return nil, err
		}
		if !s.Running() {
			continue
		}

		ids, err := p.Store.MachinesBehind(ctx, kind, s.HasTargetValue, cardRows+len(s.Run.Excluded))
		if err != nil {
			return nil, err
		}

		var sortKeys []wire.MachineSortKey
		for _, id := range slices.DeleteFunc(ids, s.IsExcluded) {
			sortKeys = append(sortKeys, wire.MachineSortKey{ID: id})
		}

		if len(sortKeys) == 0 {
			continue
		}
		machines, err := p.readMachines(ctx, machineFilter{}, sortKeys[:min(len(sortKeys), cardRows)])
		if err != nil {
			return nil, err
		}
		all[kind] = machineCard{Machines: machines}
	}

	return all, nil
}

// labelGroupCards returns one card per label value, up to maxGroups, and one more for all other machines.
func (p *Pages) labelGroupCards(ctx context.Context, stats store.MachineStats, key string) (cards []machineCard, _ error) {
	add := func(title, selector string, count int) error {
		labels, err := wire.ParseSelector(selector)
		if err != nil || count == 0 {
			return err
		}
		c, err := p.buildMachineCard(ctx, title, count, store.Selection{Labels: labels}, url.Values{"labels": {selector}})
		cards = append(cards, c)
		return err
	}

	values := slices.Sorted(maps.Keys(stats.ByLabelValue))
	title, others, rest := "All", []string{}, stats.All
	for _, value := range values[:min(len(values), maxGroups)] {
		count := stats.ByLabelValue[value].All
		if err := add(key+"="+value, key+"="+value, count); err != nil {
			return nil, err
		}
		title, others, rest = "Others", append(others, key+"!="+value), rest-count
	}

	err := add(title, strings.Join(others, ","), rest)
	return cards, err
}
