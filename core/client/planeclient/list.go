package planeclient

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Machines returns the machines that the filter selects, sorted by name and then by ID.
func (c *Client) Machines(ctx context.Context, f wire.MachineFilter) (wire.Machines, error) {
	all := []wire.Machine{} // an empty list must encode as [], not null
	memory := 0
	m, err := c.EachMachine(ctx, f, func(one wire.Machine, size int) error {
		memory += size
		all = append(all, one)
		return checkListMemory(memory, selectFewerHint)
	})
	if err != nil {
		return wire.Machines{}, err
	}

	SortMachines(all)
	m.Machines = all
	return m, nil
}

// MachineNamesAndIDs returns only the names and IDs of the machines that the filter selects.
func (c *Client) MachineNamesAndIDs(ctx context.Context, f wire.MachineFilter) (all []wire.MachineSortKey, err error) {
	memory := 0
	_, err = c.EachMachine(ctx, f, func(m wire.Machine, _ int) error {
		memory += 128 + len(m.Name)
		all = append(all, wire.MachineSortKey{Name: m.Name, ID: m.ID})
		return checkListMemory(memory, selectFewerHint)
	})
	return all, err
}

const selectFewerHint = "select fewer machines, for example with --selector"

// SortMachines sorts machines by name and then by ID.
func SortMachines(m []wire.Machine) {
	slices.SortFunc(m, func(a, b wire.Machine) int {
		return wire.MachineSortKey{Name: a.Name, ID: a.ID}.Compare(wire.MachineSortKey{Name: b.Name, ID: b.ID})
	})
}

// EachMachine is like EachMachinePage, but calls each() once per machine. `memory` is the machine record's approximate
// size in bytes. `head` is the last response without its list of machines.
func (c *Client) EachMachine(ctx context.Context, f wire.MachineFilter, each func(m wire.Machine, memory int) error) (head wire.Machines, err error) {
	err = c.eachMachinePage(ctx, f, func(p *machinePage) error {
		for _, m := range p.Machines.Machines {
			if err := each(m, p.memoryBytes/len(p.Machines.Machines)); err != nil {
				return err
			}
		}
		head = p.Machines
		head.Machines = nil
		return nil
	})
	return head, err
}

// EachMachinePage passes the selected machines to each() one page at a time, sorted by name and ID. There is always at
// least one page. A machine that is renamed during the listing appears once, but possibly on a later page. `memory` is the
// page's approximate size in bytes.
func (c *Client) EachMachinePage(ctx context.Context, f wire.MachineFilter, each func(page wire.Machines, memory int) error) error {
	return c.eachMachinePage(ctx, f, func(p *machinePage) error {
		doc := p.Machines
		doc.Paged, doc.Next = false, ""
		return each(doc, p.memoryBytes)
	})
}

// machinePage is one fetched page of the machine list.
type machinePage struct {
	wire.Machines
	memoryBytes   int // approximate size of the page in memory, in bytes
	fetchDuration time.Duration
	err           error
}

// dropListed removes the machines whose IDs are in `listed`, and adds the others to it unless this is the last page.
func (p *machinePage) dropListed(listed map[string]bool) {
	p.Machines.Machines = slices.DeleteFunc(p.Machines.Machines, func(m wire.Machine) bool {
		wasListed := listed[m.ID]
		if p.Next != "" {
			listed[m.ID] = true
		}
		return wasListed
	})
}

// eachMachinePage fetches the next page while each() handles the current one. Time spent in each(), for example while it
// writes to a pager, does not count toward the time limit for the requests.
func (c *Client) eachMachinePage(ctx context.Context, f wire.MachineFilter, each func(*machinePage) error) error {
	if f.MatchNameOrID == "" && wire.CheckName(f.Names) == nil { // the plane can look up a single name or ID
		one := f
		one.MatchNameOrID = f.Names
		page := c.fetchMachinePage(ctx, one, machineQuery(one), listTimeout)
		if page.err != nil {
			return page.err
		}

		if page.MoreMatches == 0 {
			page.SimilarNames = nil
			page.NameRetired = false
			return each(page)
		}
	}

	var ahead sync.WaitGroup
	defer ahead.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	query := machineQuery(f)
	page := c.fetchMachinePage(ctx, f, query, listTimeout)

	var after wire.MachineSortKey
	listed := map[string]bool{}
	for left := listTimeout; page.err == nil; ahead.Wait() {
		current := page
		renamedAfter := current.RenamedAfter
		current.RenamedAfter = 0
		current.dropListed(listed)
		if current.Next == "" {
			return each(current)
		}

		next, ok := wire.ParseMachineSortKey(current.Next)
		if !ok || next.Compare(after) <= 0 {
			return fault.New(fault.Unreachable, "not_a_plane", "the plane %s sent pages that are not in ascending order", c.url)
		}

		after, left = next, left-current.fetchDuration
		query.Set("after", current.Next)
		if renamedAfter > 0 {
			query.Set("renamed_after", strconv.FormatUint(renamedAfter, 10))
		}
		ahead.Go(func() { page = c.fetchMachinePage(ctx, f, query, left) })
		if err := each(current); err != nil {
			return err
		}
	}

	return page.err
}

// machineQuery returns the query for the first request.
func machineQuery(f wire.MachineFilter) url.Values {
	query := url.Values{}
	selector, _, _ := wire.SplitLabelSets(f.LabelSelector) // fetchMachinePage reports the error
	for k, v := range map[string]string{
		"match": f.MatchNameOrID, "selector": selector, "presence": f.Presence, "owner": f.Owner, "readiness": f.Readiness,
		"lifecycle": f.Lifecycle, "blocker": f.Blocker, "agent_version": f.AgentVersion,
	} {
		if v != "" {
			query.Set(k, v)
		}
	}

	if f.Accepting != nil {
		query.Set("accepting", strconv.FormatBool(*f.Accepting))
	}
	if f.MatchNameOrID == "" {
		query.Set("limit", strconv.Itoa(wire.MaxPageSize))
	}

	return query
}

// fetchMachinePage sends one request. The response must fit within maxPageBytes.
func (c *Client) fetchMachinePage(ctx context.Context, f wire.MachineFilter, q url.Values, limit time.Duration) *machinePage {
	local, err := newLocalFilter(f)
	if err != nil {
		return &machinePage{err: err}
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	p, began := &machinePage{}, time.Now()
	list := &p.Machines.Machines
	if q.Has("after") {
		*list = make([]wire.Machine, 0, wire.MaxPageSize)
	}

	p.err = c.fetchRows(ctx, strings.TrimSuffix(wire.PathMachines+"?"+q.Encode(), "?"), "machines", &p.Machines, func(m wire.Machine, size int) error {
		if !hasRequiredFields(&m) {
			return c.incompleteResponseError()
		}
		if selected, err := local.match(&m); !selected {
			return err
		}

		*list = append(*list, m)
		p.memoryBytes += estimateMemoryBytes(&m, size)
		if p.memoryBytes > maxPageBytes {
			return tooLargeError("a page of the plane's list", maxPageBytes)
		}
		return nil
	})

	SortMachines(*list)
	p.fetchDuration = time.Since(began)
	return p
}

// estimateMemoryBytes estimates how many bytes m occupies in memory. `size` is the length of its JSON.
func estimateMemoryBytes(m *wire.Machine, size int) int {
	return size + 1<<10 + 128*(len(m.Labels)+len(m.Facts)+len(m.Readiness.Blockers)+len(m.Agent.VendorPlugins)) + 16*len(m.Agent.FeatureAnswers)
}
