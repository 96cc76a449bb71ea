package web

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"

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

// stateReleaseFailed is the key of the filter for machines that have failed to install a release.
const stateReleaseFailed = "release_failed"

var stateFilters = allStateFilters()

func allStateFilters() []stateFilter {
	all := []stateFilter{
		{"", "Any", store.Selection{}},
		{"accepting", "Accepting", store.Selection{AcceptsWork: new(true)}},
		{"stopped", "Stopped", store.Selection{Lifecycle: wire.LifecycleStopped}},
		{stateReleaseFailed, "Failed releases", store.Selection{}},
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

// machineFilter selects the machines that meet all its conditions. The zero value selects all.
type machineFilter struct {
	selection store.Selection                  // the conditions that the store's index can test
	keyTests  []func(wire.MachineSortKey) bool // the rows of machines that fail these are not read
	rowTests  []func(*machine.Row) bool
}

func passesAll[T any](tests []func(T) bool, value T) bool {
	return !slices.ContainsFunc(tests, func(test func(T) bool) bool { return !test(value) })
}

// buildMachineFilter reads the form of the Machines page.
func (p *Pages) buildMachineFilter(ctx context.Context, v signedInUser, form *machineList) (f machineFilter, _ error) {
	i := slices.IndexFunc(stateFilters, func(s stateFilter) bool { return s.Key == form.State })
	if i < 0 {
		return f, badURLError("state")
	}
	f.selection = stateFilters[i].selection
	f.selection.Owner = form.Owner

	if f.addNames(form.Name) != nil {
		return f, &pageError{http.StatusBadRequest, "The name filter must have the form till, till-*, web[1-3] or a,b."}
	}
	if f.addLabels(form.Labels) != nil && f.addLabels(spaceAfterLabel.ReplaceAllString(form.Labels, "$1,$2")) != nil {
		return f, &pageError{http.StatusBadRequest, "The label filter must have the form env=prod,role!=db, gpu, !gpu or env in (a,b)."}
	}

	switch form.State {
	case wire.ConcernDown:
		f.rowTests = append(f.rowTests, func(r *machine.Row) bool { return attention.IsOverdueAfterStop(r, p.Now()) })
	case stateReleaseFailed:
		releases, err := p.readReleases(ctx, v)
		if err != nil {
			return f, err
		}
		failed := releases.failedByMachine()
		f.keyTests = append(f.keyTests, func(m wire.MachineSortKey) bool { return len(failed[m.ID]) > 0 })
	}
	return f, nil
}

// addNames reads words as fleet ls does, but ignores case: the start of a name or ID, a pattern, a range or a list.
func (f *machineFilter) addNames(text string) error {
	var names []string
	for word := range strings.FieldsSeq(strings.ReplaceAll(strings.ToLower(text), ", ", ",")) {
		expanded, err := nameset.Expand(word)
		if err != nil {
			return err
		}
		if !strings.ContainsAny(word, "*?[,") {
			expanded = []string{word + "*"}
		}
		if names = append(names, expanded...); len(names) > nameset.MaxNames {
			return errors.New("too many names")
		}
	}

	patterns := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !nameset.HasWildcard(name) })
	if len(patterns) > maxPatterns {
		return errors.New("too many patterns")
	}
	if len(names) == 0 {
		return nil
	}

	named := nameMatcher(names)
	f.keyTests = append(f.keyTests, func(m wire.MachineSortKey) bool {
		matchesID := func(pattern string) bool {
			return strings.HasPrefix(pattern, wire.MachineIDPrefix) && nameset.Match(pattern, m.ID)
		}
		return named(strings.ToLower(m.Name), m.ID) || slices.ContainsFunc(patterns, matchesID)
	})
	return nil
}

// spaceAfterLabel matches the gap between two labels, as the table prints them.
var spaceAfterLabel = regexp.MustCompile(`(=[\w.-]*)\s+([!\w.])`)

// addLabels reads the selector of fleet ls. After an error, the filter is unchanged.
func (f *machineFilter) addLabels(text string) error {
	plain, sets, err := wire.SplitLabelSets(text)
	if err != nil {
		return err
	}
	terms, err := wire.ParseSelector(plain)
	if err != nil {
		return err
	}

	f.selection.Labels = terms
	for _, set := range sets {
		f.rowTests = append(f.rowTests, func(r *machine.Row) bool { return set.Match(r.Labels) })
	}
	return nil
}

// findMachines returns at most limit machines. If there are more, next is the cursor for the following page.
func (p *Pages) findMachines(ctx context.Context, f machineFilter, after wire.MachineSortKey, limit int) (all []shownMachine, next string, err error) {
	for size := limit + 1; ; size = wire.MaxPageSize {
		sortKeys, err := p.Store.FindMachines(ctx, p.withPolicyAndNow(f.selection), after, size)
		if err != nil {
			return nil, "", err
		}
		found, err := p.readMachines(ctx, f, sortKeys)
		if err != nil {
			return nil, "", err
		}
		if err := ctx.Err(); err != nil {
			return nil, "", err
		}

		all = append(all, found...)
		if len(all) > limit {
			return all[:limit], wire.MachineSortKey{Name: all[limit-1].Name, ID: all[limit-1].ID}.String(), nil
		}
		if len(sortKeys) < size {
			return all, "", nil
		}
		after = sortKeys[size-1]
	}
}

// readMachines returns those of the machines that the filter selects.
func (p *Pages) readMachines(ctx context.Context, f machineFilter, sortKeys []wire.MachineSortKey) (all []shownMachine, err error) {
	sortKeys = slices.DeleteFunc(slices.Clone(sortKeys), func(key wire.MachineSortKey) bool { return !passesAll(f.keyTests, key) })
	err = p.Store.ReadMachines(ctx, p.withPolicyAndNow(f.selection), sortKeys, func(r *machine.Row) error {
		if passesAll(f.rowTests, r) {
			all = append(all, p.showMachine(r))
		}
		return nil
	})
	return all, err
}
