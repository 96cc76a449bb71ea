package install

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

const (
	// readmitRequestTimeout covers the two refused check-ins after which a machine asks to be admitted again.
	readmitRequestTimeout = 90 * time.Second
	requestPollInterval   = 2 * time.Second
)

// addForgotten implements --again without names. It adds all of the team's machines that the plane has forgotten, after
// waiting for their requests.
func (plan *readmissionPlan) addForgotten(ctx context.Context) error {
	forgotten, err := plan.findForgotten(ctx)
	if err != nil {
		return err
	}
	if len(forgotten) == 0 {
		plan.call.Notef("the plane already has all of the team's machines")
		return nil
	}

	var ids []string
	plan.call.Notef("The plane has forgotten %s:", phrase.CountWithNoun(len(forgotten), "machine", "machines"))
	for _, m := range forgotten {
		plan.call.Notef("  %s  %s", m.ID, m.Name)
		ids = append(ids, m.ID)
	}

	if silent := plan.readmitter.MachinesLackingRequest(forgotten); len(silent) > 0 {
		plan.call.Notef("waiting up to %.0f seconds for %s to ask", readmitRequestTimeout.Seconds(), phrase.CountWithNoun(len(silent), "machine", "machines"))
		if err := awaitReadmitRequests(ctx, plan.readmitter, silent, plan.client.ReadmissionRequests); err != nil {
			return err
		}
		if err := plan.reloadReadmitter(ctx); err != nil {
			return err
		}
	}

	if err := plan.addRequests(ctx, ids); err != nil {
		return err
	}

	if silent := plan.readmitter.MachinesLackingRequest(forgotten); len(silent) > 1 { // a whole site may be offline
		plan.failures = append(slices.DeleteFunc(plan.failures, isNoReadmissionRequest), errNoReadmitRequests(silent))
	}
	return nil
}

func (plan *readmissionPlan) findForgotten(ctx context.Context) ([]teamdir.Machine, error) {
	rows := map[string]wire.Machine{}
	_, err := plan.client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
		rows[m.ID] = m
		return nil
	})
	return plan.readmitter.ForgottenMachines(rows), err
}

// awaitReadmitRequests returns when all the machines have asked, or after readmitRequestTimeout.
func awaitReadmitRequests(ctx context.Context, r team.Readmitter, machines []teamdir.Machine, fetch func(context.Context) (wire.Readmissions, error)) error {
	deadline := time.Now().Add(readmitRequestTimeout)
	for len(machines) > 0 && time.Now().Before(deadline) {
		select {
		case <-time.After(requestPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}

		list, err := fetch(ctx)
		if err != nil {
			return err
		}
		r.UnverifiedRequests = list.Requests
		r.Now = time.Now()
		machines = r.MachinesLackingRequest(machines)
	}

	return nil
}

func errNoReadmitRequests(machines []teamdir.Machine) error {
	var names []string
	for _, m := range machines {
		names = append(names, m.DisplayName())
	}
	return fault.New(fault.NotYet, team.CodeNotAsking, "%d machines have not asked to be admitted again: %s", len(names), phrase.JoinNamesTruncated(names)).
		WithSteps(
			remedy.Fix("a running machine asks within ten minutes, or two check-in intervals; then run", "admit", "--again"),
			remedy.Fix("for the details of one machine, run", "admit", names[0], "--again"),
		)
}
