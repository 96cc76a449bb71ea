package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// stateFilter is an option in the state filter on the Machines page.
type stateFilter struct {
	Key, Title string
	selection  store.Selection
}

var stateFilters = allStateFilters()

func allStateFilters() []stateFilter {
	all := []stateFilter{
		{"", "Any", store.Selection{}},
		{"accepting", "Accepting", store.Selection{AcceptsWork: new(true)}},
		{"stopped", "Stopped", store.Selection{Lifecycle: wire.LifecycleStopped}},
	}
	for _, kind := range attention.IndexedConcernKinds {
		all = append(all, stateFilter{stateFilterKey(kind.Name), kind.MachineConcern.Title, attention.CandidateSelection(kind.Name)})
	}
	return all
}

// stateFilterKey returns the word for a kind of concern in the address of the page.
func stateFilterKey(kind string) string {
	if kind == wire.ConcernClone {
		return "clone"
	}
	return kind
}

// displayState returns the most important state of a machine as one word.
func displayState(m wire.Machine) string {
	switch {
	case m.CloneSuspected:
		return "clone"
	case m.Lifecycle.State == wire.LifecycleUnknown:
		return "silent"
	case m.Lifecycle.State != wire.LifecycleRunning:
		return m.Lifecycle.State
	}
	return displayReadiness(m.Readiness)
}

// displayReadiness does not call a machine ready while one of its health checks fails.
func displayReadiness(r wire.MachineReadiness) string {
	if r.State == wire.Ready && r.FailsHealthCheck() {
		return "unhealthy"
	}
	return r.State
}

// failingHealthChecks returns what the machine says about each health check that fails.
func failingHealthChecks(r wire.MachineReadiness) (details []string) {
	for _, b := range r.Blockers {
		if b.Code == wire.CodeHealthFailing {
			details = append(details, strings.TrimPrefix(b.Detail, "the health check "))
		}
	}
	return details
}

// withPolicyAndNow adds the policy and the current time to sel, so that the store can compute presence.
func (p *Pages) withPolicyAndNow(sel store.Selection) store.Selection {
	sel.Policy, sel.Now = p.MachinePolicy, p.Now()
	return sel
}

// findMachines returns at most limit machines of the selection that also pass a test, which can be nil. If there are more, next is
// the cursor for the following page.
func (p *Pages) findMachines(
	ctx context.Context, sel store.Selection, matches func(*wire.Machine) bool, after wire.MachineSortKey, limit int,
) (all []wire.Machine, next string, err error) {
	for size := limit + 1; ; size = wire.MaxPageSize {
		sortKeys, err := p.Store.FindMachines(ctx, p.withPolicyAndNow(sel), after, size)
		if err != nil {
			return nil, "", err
		}
		found, err := p.readMachines(ctx, sel, sortKeys)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, "", err
		}

		all = append(all, slices.DeleteFunc(found, func(m wire.Machine) bool { return matches != nil && !matches(&m) })...)
		if len(all) > limit {
			return all[:limit], wire.MachineSortKey{Name: all[limit-1].Name, ID: all[limit-1].ID}.String(), nil
		}
		if len(sortKeys) < size {
			return all, "", nil
		}
		after = sortKeys[size-1]
	}
}

// parseNameFilter reads words as fleet ls does: the start of a name or ID, a pattern, a range or a list. It narrows sel as far as the
// store's index helps, and returns the test for the rest.
func parseNameFilter(text string, sel *store.Selection) (func(*wire.Machine) bool, error) {
	var names []string
	for word := range strings.FieldsSeq(strings.ReplaceAll(text, ", ", ",")) {
		expanded, err := nameset.Expand(word)
		if err != nil {
			return nil, err
		}
		if !strings.ContainsAny(word, "*?[,") {
			expanded = []string{word + "*"}
		}
		if names = append(names, expanded...); len(names) > nameset.MaxNames {
			return nil, errors.New("too many names")
		}
	}

	patterns := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !nameset.HasWildcard(name) })
	if len(patterns) > maxPatterns {
		return nil, errors.New("too many patterns")
	}

	if len(names) == 1 {
		prefix, _, _ := strings.Cut(strings.ReplaceAll(names[0], "?", "*"), "*")
		if sel.NamePrefix = prefix; strings.HasPrefix(prefix, wire.MachineIDPrefix) {
			sel.NamePrefix, sel.NameOrIDPrefix = "", prefix
		}
	}

	named := nameMatcher(names)
	return func(m *wire.Machine) bool {
		matchesID := func(pattern string) bool {
			return strings.HasPrefix(pattern, wire.MachineIDPrefix) && nameset.Match(pattern, m.ID)
		}
		return len(names) == 0 || named(m) || slices.ContainsFunc(patterns, matchesID)
	}, nil
}

// parseLabelFilter is like parseNameFilter, for the selector of fleet ls.
func parseLabelFilter(text string, sel *store.Selection) (func(*wire.Machine) bool, error) {
	plain, sets, err := wire.SplitLabelSets(text)
	if err != nil {
		return nil, err
	}
	sel.Labels, err = wire.ParseSelector(plain)
	return func(m *wire.Machine) bool {
		return !slices.ContainsFunc(sets, func(s wire.LabelSetCondition) bool { return !s.Match(m.Labels) })
	}, err
}

func (p *Pages) readMachines(ctx context.Context, sel store.Selection, sortKeys []wire.MachineSortKey) (all []wire.Machine, err error) {
	err = p.Store.ReadMachines(ctx, p.withPolicyAndNow(sel), sortKeys, func(r *machine.Row) error {
		all = append(all, r.View(p.MachinePolicy, p.Store.Epoch(), p.Now()))
		return nil
	})
	return all, err
}

// shownMachine is a machine with the names of the releases that it has failed to install.
type shownMachine struct {
	wire.Machine
	FailedReleases []string
}

// StoppedByUser reports whether someone stopped the agent with fleet stop or agentd stop, as opposed to a shutdown.
func (m shownMachine) StoppedByUser() bool {
	reason := m.Lifecycle.Reason
	return m.Lifecycle.State == wire.LifecycleStopped && reason != nil && *reason == wire.ReasonPerson
}

// machineList is the data for the Machines page.
type machineList struct {
	Name, Labels, Owner, State string // the filter
	States                     []stateFilter
	Machines                   []shownMachine
	Next                       string // link to the next page
}

// machineListData handles GET /machines.
func (p *Pages) machineListData(r *http.Request, v signedInUser) (_ any, err error) {
	field := func(name string) string { return strings.TrimSpace(r.FormValue(name)) }
	out := &machineList{Name: field("name"), Labels: field("labels"), Owner: field("owner"), State: field("state"), States: stateFilters}
	i := slices.IndexFunc(stateFilters, func(s stateFilter) bool { return s.Key == out.State })
	if i < 0 {
		return out, badURLError("state")
	}

	after, ok := wire.ParseMachineSortKey(field("after"))
	if !ok && field("after") != "" {
		return out, badURLError("position")
	}

	sel := stateFilters[i].selection
	sel.Owner = out.Owner
	hasName, err := parseNameFilter(out.Name, &sel)
	if err != nil {
		return out, &pageError{http.StatusBadRequest, "The name filter must have the form till, till-*, web[1-3] or a,b."}
	}

	hasLabels, err := parseLabelFilter(out.Labels, &sel)
	if err != nil {
		return out, &pageError{http.StatusBadRequest, "The label filter must have the form env=prod,role!=db, gpu, !gpu or env in (a,b)."}
	}

	matches := func(m *wire.Machine) bool { return hasName(m) && hasLabels(m) }
	machines, next, err := p.findMachines(r.Context(), sel, matches, after, pageRows)
	if err != nil {
		return nil, err
	}
	if next != "" {
		out.Next = nextPageQuery(r, "after", next)
	}

	failed, err := p.failedReleases(r.Context(), v, machines)
	for _, m := range machines {
		out.Machines = append(out.Machines, shownMachine{m, failed[m.ID]})
	}
	return out, err
}

// machinePageData handles GET /machines/{id}.
func (p *Pages) machinePageData(r *http.Request, v signedInUser) (any, error) {
	row, err := p.Store.Machine(r.Context(), r.PathValue("id"))
	if gone, ok := errors.AsType[*store.MachineDeletedError](err); ok {
		return nil, &pageError{
			http.StatusGone,
			fmt.Sprintf("This machine was deleted by %s at %s UTC.", gone.Deleted.By, gone.Deleted.At.UTC().Format(time.DateTime)),
		}
	}
	if errors.Is(err, store.ErrNotFound) {
		return nil, &pageError{http.StatusNotFound, "No machine has this ID."}
	}
	if err != nil {
		return nil, err
	}

	page, err := p.buildMachinePage(r.Context(), row)
	if err != nil {
		return nil, err
	}

	failed, err := p.failedReleases(r.Context(), v, []wire.Machine{page.Machine})
	page.FailedReleases = failed[row.ID]
	return page, err
}
