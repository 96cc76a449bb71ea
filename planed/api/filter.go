package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// machineFilter is the parsed query of GET /v1/machines.
type machineFilter struct {
	store.Selection
	nameOrIDMatch string
	limit         int // page size, or 0 for the whole list
	after         wire.MachineSortKey
	renamedAfter  uint64 // see wire.Machines.RenamedAfter; 0 if not given
}

// bindBoundedQuery copies each parameter to its field. An unknown parameter is an error, because ignoring
// it would select too many machines.
func bindBoundedQuery(q url.Values, fields map[string]*string) error {
	for k, v := range q {
		at := fields[k]
		if at == nil {
			return fmt.Errorf("unknown filter %q", k)
		}
		if len(v) != 1 || len(v[0]) > 4096 {
			return fmt.Errorf("%s must be given once, with at most 4096 bytes", k)
		}
		*at = v[0]
	}
	return nil
}

// parseMachineFilter adds the conditions of a query to sel.
func parseMachineFilter(q url.Values, sel store.Selection) (machineFilter, error) {
	f := machineFilter{Selection: sel}
	var selector, accepting, limit, after, renamedAfter string
	err := bindBoundedQuery(q, map[string]*string{
		"match": &f.nameOrIDMatch, "selector": &selector, "presence": &f.Presence, "lifecycle": &f.Lifecycle, "readiness": &f.Readiness,
		"blocker": &f.Blocker, "agent_version": &f.AgentVersion, "owner": &f.Owner, "accepting": &accepting, "limit": &limit, "after": &after,
		"renamed_after": &renamedAfter,
	})
	if err != nil {
		return f, err
	}

	if accepting != "" {
		f.AcceptsWork = new(accepting == "true")
	}

	if f.renamedAfter, err = strconv.ParseUint(cmp.Or(renamedAfter, "0"), 10, 63); err != nil {
		return f, errors.New(`"renamed_after" must be the value of that field from the previous page`)
	}

	f.Labels, err = wire.ParseSelector(selector)
	return f, errors.Join(err, f.parsePage(limit, after),
		checkOneOf("presence", f.Presence, wire.Present, wire.Absent, wire.Never),
		checkOneOf("lifecycle", f.Lifecycle, wire.LifecycleRunning, wire.LifecycleStopped, wire.LifecycleUnknown, wire.LifecycleNever),
		checkOneOf("readiness", f.Readiness, wire.Ready, wire.Blocked, wire.ReadinessUnknown),
		checkOneOf("accepting", accepting, "true", "false"))
}

func (f *machineFilter) parsePage(limit, after string) (err error) {
	if limit == "" && after == "" {
		return nil
	}
	if f.nameOrIDMatch != "" {
		return errors.New(`cannot use "match" with "limit" or "after"`)
	}
	if f.limit, err = strconv.Atoi(limit); err != nil || f.limit < 1 || f.limit > wire.MaxPageSize {
		return fmt.Errorf("limit must be from 1 to %d", wire.MaxPageSize)
	}

	var ok bool
	if f.after, ok = wire.ParseMachineSortKey(after); !ok && after != "" {
		return errors.New(`"after" must be the value of "next" from the previous page`)
	}

	return nil
}

func checkOneOf(name, value string, allowed ...string) error {
	if value == "" || slices.Contains(allowed, value) {
		return nil
	}
	last := len(allowed) - 1
	return fmt.Errorf("%s must be %s or %s, not %q", name, strings.Join(allowed[:last], ", "), allowed[last], value)
}
