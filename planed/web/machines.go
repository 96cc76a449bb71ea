package web

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// displayState returns the most important state of a machine as one word.
func displayState(m shownMachine) string {
	switch {
	case m.CloneSuspected:
		return "clone"
	case m.Lifecycle.State == wire.LifecycleUnknown:
		return "silent"
	case m.Lifecycle.State != wire.LifecycleRunning:
		return m.Lifecycle.State
	}
	return m.ReadinessWord()
}

// ReadinessWord does not call a machine ready while one of its health checks fails, or while it cannot get orders.
func (m shownMachine) ReadinessWord() string {
	switch r := m.Readiness; {
	case r.State == wire.Ready && r.FailsHealthCheck():
		return "unhealthy"
	case r.State == wire.Ready && m.IsUnfinished:
		return "unfinished"
	}
	return m.Readiness.State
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

// shownMachine is a machine with what only the pages say about it.
type shownMachine struct {
	wire.Machine
	IsUnfinished   bool     // see machine.Row.IsUnfinished
	FailedReleases []string // the names of the releases that it has failed to install
}

func (p *Pages) showMachine(r *machine.Row) shownMachine {
	return shownMachine{Machine: r.View(p.MachinePolicy, p.Store.Epoch(), p.Now()), IsUnfinished: r.IsUnfinished}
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
	filter, err := p.buildMachineFilter(r.Context(), v, out)
	if err != nil {
		return out, err
	}

	after, ok := wire.ParseMachineSortKey(field("after"))
	if !ok && field("after") != "" {
		return out, badURLError("position")
	}

	machines, next, err := p.findMachines(r.Context(), filter, after, pageRows)
	if err != nil {
		return nil, err
	}
	if next != "" {
		out.Next = nextPageQuery(r, "after", next)
	}

	failed, err := p.failedReleases(r.Context(), v, machines)
	for _, m := range machines {
		m.FailedReleases = failed[m.ID]
		out.Machines = append(out.Machines, m)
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

	failed, err := p.failedReleases(r.Context(), v, []shownMachine{page.shownMachine})
	page.FailedReleases = failed[row.ID]
	return page, err
}
