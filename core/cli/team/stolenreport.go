package team

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/followups"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/team"
)

// report prints the closing list, and returns the command's error.
func (t *theftRun) report(failure error) error {
	theft := t.record.Theft
	tasks := t.closingList(failure == nil)
	if isWaiting(failure) {
		if !errors.As(failure, new(*command.SilentExit)) {
			f := fault.Of(failure)
			t.call.Notef("%s", strings.TrimSuffix(f.Msg+"; "+f.Hint, "; "))
		}
		failure = fault.New(fault.NotYet, "keys_unfinished", "the response to the theft is unfinished").WithSteps(t.continueStep())
	}

	switch {
	case t.hasRevoked:
		followups.Print(t.call.Call, "The stolen keys are removed from the team. What is left for you:", tasks)
	case !t.isStillMember():
		followups.Print(t.call.Call, "The stolen keys may still work until this command succeeds. What is left for you:", tasks)
	}

	doc := stolenDoc{Schema: schemaStolen, MemberName: theft.Member, Keys: theft.AllKeys(), IsFinished: failure == nil}
	for _, task := range tasks {
		doc.ManualSteps = append(doc.ManualSteps, strings.Join(task.Lines(), "\n"))
	}
	return cmp.Or(t.call.PrintResult(doc, nil, nil), failure)
}

// closingList returns what is left for the user, from the team as it is now.
func (t *theftRun) closingList(isFinished bool) team.FollowUps {
	theft := t.record.Theft
	tasks := slices.Concat(t.staleAccess, t.followUps, theft.ServerFollowUps(t.server != nil))

	incidents, _ := team.LoadIncidents(t.stateDir, t.planeURL) // continueOrPlan has read them
	for _, other := range incidents {
		if other.ID != t.record.ID && !other.IsFinished {
			tasks.Add(team.FollowUpf(team.AccessRemains, "Other stolen or lost keys may still work. To continue that run").WithCommand(other.Command))
		}
	}

	isPinFinal := t.record.Old == nil || t.record.IsFinished
	switch {
	case t.server != nil && isFinished:
		tasks.Add(t.server.FollowUps(t.server.Replacement(t.record))...)
	case !isPinFinal:
		tasks.Add(team.FollowUpf(team.Broken, "Any invitation that you create now stops working when this run finishes. fleet then writes a new one for each member."))
	}

	// If fleet cannot read the team, the steps have failed with the same error.
	_ = teamautosave.WithCurrentState(t.call.Call, func(c *factory.Call) error {
		p, err := teamautosave.RequireTeamPlane(c)
		if err != nil {
			return err
		}

		v := p.Team()
		tasks.Add(team.QuarantineFollowUps(p, theft.Losses.Machines)...)
		tasks.Add(leaver{name: theft.Member}.followUps(p, true)...)
		tasks.Add(theft.FollowUps(v)...)

		// New server keys come with new invitations, which have the team's new pin.
		change := team.ListChangeOutcome{UnlinkedMachines: t.unlinkedMachines, RevokedAdminKey: theft.WasAdmin && t.record.Old == nil}
		tasks.Add(change.FollowUps(v, v.SignerName(p.Login().KeyFingerprint()))...)
		return nil
	})

	return append(tasks.ByUrgency(), RecoveryFollowUps(t.call, isPinFinal)...)
}
