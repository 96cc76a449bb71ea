package api

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// maxCandidates is the maximum number of machines in the answer to an ambiguous name or prefix.
const maxCandidates = 100

// resolveMachineArg resolves a MACHINE argument from the fleet CLI and adds the matching machines to doc. A complete ID
// matches only that machine. Any other argument is tried first as an exact name, and then as the prefix of a
// name or ID, unless it is a retired name.
func (a *API) resolveMachineArg(c *call, f machineFilter, doc *wire.Machines) error {
	if wire.IsMachineID(f.nameOrIDMatch) {
		r, err := a.Store.Machine(c.ctx(), f.nameOrIDMatch)
		if errors.Is(err, store.ErrNotFound) {
			return nil
		}
		if err == nil && f.Matches(r, a.Store.Epoch()) {
			doc.Machines = append(doc.Machines, a.machineView(r))
		}
		return err
	}

	sel := f.Selection
	keys, retired, err := a.findByName(c.ctx(), &sel, f.nameOrIDMatch, true, maxCandidates)
	doc.NameRetired = retired

	switch {
	case err != nil:
		return err
	case len(keys) == 0:
		doc.SimilarNames = wire.SimilarNames(f.nameOrIDMatch, func(name string) bool {
			found, _ := a.Store.FindMachines(c.ctx(), store.Selection{Name: name}, wire.MachineSortKey{}, 1) // on error, just omit the suggestion
			return len(found) > 0
		})
	case len(keys) == maxCandidates:
		stats, err := a.Store.MachineStats(c.ctx(), sel, "")
		if err != nil {
			return err
		}
		doc.MoreMatches = max(0, stats.All-maxCandidates)
	}

	slices.SortFunc(keys, compareByID)
	return a.Store.ReadMachines(c.ctx(), sel, keys, func(r *machine.Row) error {
		doc.Machines = append(doc.Machines, a.machineView(r))
		return nil
	})
}

// findByName finds the machines with the given name. If there are none and orPrefix is true, it searches by prefix
// instead. A retired name is never a prefix, because a job that still uses it would act on another machine. On return,
// sel contains the name or prefix filter of the last search.
func (a *API) findByName(
	ctx context.Context, sel *store.Selection, word string, orPrefix bool, limit int,
) (keys []wire.MachineSortKey, retired bool, err error) {
	sel.Name = word
	keys, err = a.Store.FindMachines(ctx, *sel, wire.MachineSortKey{}, limit)
	if err != nil || len(keys) > 0 || !orPrefix {
		return keys, false, err
	}

	retired, err = a.Store.IsFormerMachineName(ctx, word)
	if err != nil || retired {
		return nil, retired, err
	}

	sel.Name, sel.NameOrIDPrefix = "", word
	keys, err = a.Store.FindMachines(ctx, *sel, wire.MachineSortKey{}, limit)
	return keys, false, err
}

// maxResolveBody is the body size limit for POST /v1/resolve. It fits wire.MaxResolveNames names of maximum length.
const maxResolveBody = 700 << 10

// resolveNames handles POST /v1/resolve. It does not resolve ID prefixes, because each would need a search of the
// whole index.
func (a *API) resolveNames(c *call, req wire.ResolveRequest) error {
	if len(req.Words) > wire.MaxResolveNames {
		return badRequestf(`"words" must have at most %d elements`, wire.MaxResolveNames)
	}

	above := c.r.URL.Query().Get("list_above")
	if above != "" && slices.Equal(req.Words, []string{"*"}) {
		all, err := a.Store.FindMachines(c.ctx(), store.Selection{}, wire.MachineSortKey{}, math.MaxInt)
		if err != nil {
			return err
		}
		req.Words = nil
		for _, key := range all {
			req.Words = append(req.Words, key.ID)
		}
	}

	for _, word := range req.Words {
		if !wire.IsMachineID(word) && wire.CheckName(word) != nil {
			return badRequestf("%.64q is not a machine ID or name", word)
		}
	}

	number, err := strconv.ParseInt(above, 10, 64)
	canFilter := err == nil && req.IncludeSigners
	if above != "" && !canFilter {
		return badRequestf(`"list_above" must be a number and requires "signers"`)
	}

	return a.streamArray(c, wire.Resolved{Schema: wire.SchemaResolved, Found: []wire.ResolvedWord{}}, func(add func(any) error) (err error) {
		for _, word := range req.Words {
			var sel store.Selection
			keys := []wire.MachineSortKey{{ID: word}}
			if !wire.IsMachineID(word) {
				keys, _, err = a.findByName(c.ctx(), &sel, word, !wire.MayBeMachineIDPrefix(word), 2)
			}
			if err == nil && len(keys) == 1 {
				err = a.Store.ReadMachines(c.ctx(), sel, keys, func(r *machine.Row) error {
					found := wire.ResolvedWord{Word: word, Machine: a.machineView(r)}
					if req.IncludeSigners {
						found.Signers = r.ReportedSigners()
						found.Signers.CheckInAgeS = found.Machine.LastCheckAgeS
					}
					hasLaterList := func() bool { return found.Signers.TeamReport != nil && found.Signers.TeamReport.ListNumber > number }
					if above != "" && !hasLaterList() {
						return nil
					}
					return add(found)
				})
			}
			if err != nil {
				return err
			}
		}

		return nil
	})
}

// completeNames handles GET /v1/names.
func (a *API) completeNames(c *call) error {
	return c.writeCompletions(func(ctx context.Context, prefix string, limit int) (names []string, err error) {
		// Start at "-" to skip unnamed machines: it sorts after the empty name and before all others.
		keys, err := a.Store.FindMachines(ctx, store.Selection{NamePrefix: prefix}, wire.MachineSortKey{Name: "-"}, limit)
		for _, p := range keys {
			names = append(names, p.Name)
		}
		return names, err
	})
}

// completeLabels handles GET /v1/labels.
func (a *API) completeLabels(c *call) error { return c.writeCompletions(a.Store.CompleteLabels) }

// writeCompletions sends the words that start with the "prefix" query parameter, in sorted order.
func (c *call) writeCompletions(find func(ctx context.Context, prefix string, limit int) ([]string, error)) error {
	var prefix string
	if err := bindBoundedQuery(c.r.URL.Query(), map[string]*string{"prefix": &prefix}); err != nil {
		return badRequestf("%s", err)
	}
	words, err := find(c.ctx(), prefix, wire.MaxPageSize+1)
	first := slices.Compact(words[:min(len(words), wire.MaxPageSize)])
	return c.respondOrFail(wire.Words{Schema: wire.SchemaWords, More: len(words) > wire.MaxPageSize, Words: append([]string{}, first...)}, err)
}
