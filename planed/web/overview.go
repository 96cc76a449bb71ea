package web

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/alertkind"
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
	Stragglers  map[string][]wire.Machine // by the kind of material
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
	Machines    []wire.Machine
}

func (p *Pages) buildMachineCard(ctx context.Context, title string, count int, sel store.Selection, query url.Values) (c machineCard, err error) {
	c = machineCard{Title: title, Link: "/machines?" + query.Encode(), Count: count}
	c.Machines, _, err = p.findMachines(ctx, sel, wire.MachineSortKey{}, cardRows)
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

	out.Groups, err = p.labelGroupCards(ctx, stats, out.By)
	return out, err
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
		if c.Machines, err = p.readMachines(ctx, store.Selection{}, concern.FirstMachines); err != nil {
			return err
		}
		out.Attention = append(out.Attention, c)
	}

	return nil
}

// rotationStragglers returns, for each rotation in progress, the first few machines that still use the old version.
func (p *Pages) rotationStragglers(ctx context.Context) (map[string][]wire.Machine, error) {
	all := map[string][]wire.Machine{}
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
		if all[kind], err = p.readMachines(ctx, store.Selection{}, sortKeys[:min(len(sortKeys), cardRows)]); err != nil {
			return nil, err
		}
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
