package team

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/serverkeys"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// planLookupTimeout limits the requests that only add to the plan, because the stolen keys work until the user has agreed.
const planLookupTimeout = 15 * time.Second

// confirm shows everything that the team will lose, and asks.
func (t *theftRun) confirm(ctx context.Context, p *localstate.Plane, yes bool) error {
	theft := t.record.Theft
	undone, kept := "the team and the plane", ""
	if theft.HasNoHistory {
		undone, kept = "the plane", "; their changes to the team stay"
	}

	lines := []string{"remove these keys of " + theft.Member + " everywhere:"}
	for _, key := range theft.Keys {
		lines = append(lines, "  "+t.review.DescribeKey(key))
	}
	lines = append(lines,
		"undo what they did to "+undone+" since "+printable.LocalTime(theft.Since)+", and stop their orders"+kept,
		"keep exactly the members' keys in each machine's authorized_keys from now on")

	for _, added := range theft.AddedKeys {
		lines = append(lines, "remove "+added.Member+"'s key "+t.review.DescribeKey(added.Key)+" from the team, because its access stems from a stolen key")
	}
	for _, job := range theft.Jobs {
		lines = append(lines, "remove the key of "+job.Name+", "+t.review.DescribeKey(job.Key)+", which may have been made on the laptop")
	}
	for _, image := range theft.Images {
		lines = append(lines, "retire the image "+image)
	}
	lines = append(lines, t.describeOtherLosses(ctx, p)...)

	if t.server != nil {
		more, err := t.server.Plan(ctx, t.record)
		if err != nil {
			return err
		}
		lines = slices.Concat(lines, []string{"remove the laptop's keys from every account on the server"}, more)
	}

	t.review.Print(t.call)
	for _, line := range t.review.Lines {
		t.shownLines[line] = true
	}
	return serverkeys.ConfirmPlan(ctx, t.call, lines, yes)
}

// describeOtherLosses returns the plan's lines about the plane and the releases. An outage must not delay the removal.
func (t *theftRun) describeOtherLosses(ctx context.Context, p *localstate.Plane) []string {
	ctx, cancel := context.WithTimeout(ctx, planLookupTimeout)
	defer cancel()

	lines, err := t.lookUpOtherLosses(ctx, p)
	if err != nil {
		lines = append(lines, "revoke users and tokens at the plane, and hold releases, which fleet cannot list now: "+fault.Of(err).Msg)
	}
	return lines
}

func (t *theftRun) lookUpOtherLosses(ctx context.Context, p *localstate.Plane) (lines []string, err error) {
	client, err := batchcmd.Open(t.call, reach.OverLinks(), "")
	if err != nil {
		return nil, err
	}
	defer client.Close()

	theft := t.record.Theft
	atPlane, err := theft.DescribePlaneLosses(ctx, client.Client, p.Team())
	if err != nil {
		return nil, err
	}
	for _, line := range atPlane {
		lines = append(lines, "at the plane, "+line)
	}

	var work authoredWork
	err = work.findVersions(ctx, client, theft.AllKeys())
	for _, v := range work.releaseVersions {
		lines = append(lines, "hold "+v.Version.String()+", and stop its health check, until you publish a new version")
	}
	return lines, err
}
