package releasecmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/planner"
)

// ShowPlan prints a plan and its warnings on standard error. With --json, it prints only the warnings.
func ShowPlan(c *command.Call, plan *release.Plan) {
	if !c.WantsJSON() {
		showChanges(c, &plan.Preview)
	}
	printWithPrefix(c, "fleet:", plan.Warnings)
	printWithPrefix(c, "fleet: warning:", plan.ConfirmWarnings)
}

func printWithPrefix(c *command.Call, prefix string, lines []string) {
	for _, line := range lines {
		c.Notef("%s %s", prefix, line)
	}
}

const confirmQuestion = "Continue (yes/no)? "

// WarnAndConfirm prints doubts as warnings. At a terminal it then asks, unless "yes" is set.
func WarnAndConfirm(ctx context.Context, c *command.Call, doubts []string, yes bool) error {
	printWithPrefix(c, "fleet: warning:", doubts)
	return c.ConfirmIfInteractive(ctx, yes, confirmQuestion)
}

// ConfirmDowngrade gets consent to the downgrade of which the caller has just warned.
func ConfirmDowngrade(ctx context.Context, c *command.Call, yes bool) error {
	return c.RequireConsent(ctx, yes, "restores an earlier version or per-machine file", confirmQuestion)
}

// YesFlag returns --yes, for a command that asks about a doubtful plan.
func YesFlag(yes *bool) command.Flag {
	return command.Bool(yes, "yes", "do not prompt for confirmation")
}

// ShowSyncPlan is ShowPlan for one release of a sync. It prints nothing if nothing changes, so that cron sends no mail.
func ShowSyncPlan(c *command.Call, plan *planner.Preview, dryRun bool) {
	changes := plan.HasAction(planner.ActionInstall, planner.ActionRenewCheck, planner.ActionLeave, planner.ActionCancelOrder)
	showsSkips := dryRun && plan.HasAction(planner.ActionSkip)
	if hasNews := changes || showsSkips; hasNews && !c.WantsJSON() {
		c.Notef("plan for %s:", plan.Version.Name)
		showChanges(c, plan)
	}
	printWithPrefix(c, "fleet:", plan.Warnings)
	for _, step := range plan.Hints {
		c.Notef("fleet: %s: %s", step.Text, step.Command)
	}
}

func showChanges(c *command.Call, plan *planner.Preview) {
	changes := plan.GroupOutcomesByEffect()
	width := 0
	for _, change := range changes {
		width = max(width, len(describeEffect(change.Effect)))
	}

	for _, change := range changes {
		text := strings.Join(nameset.FoldIntoRanges(change.Machines), ",")
		if n := len(change.Machines); n > 1 {
			text += fmt.Sprintf(" (%d)", n)
		}
		if change.Reason != "" {
			text += ": " + change.Reason
		}
		c.Notef("%s", printable.Line(fmt.Sprintf("%-*s   %s", width, describeEffect(change.Effect), text)))
	}
}

// describeEffect returns the first column of a line in a plan, such as "v1 -> v2".
func describeEffect(e planner.Effect) string {
	switch e.Action {
	case planner.ActionInstall, planner.ActionLeave:
		return cmp.Or(e.FromVersion, "none") + " -> " + cmp.Or(e.ToVersion, "none")
	case planner.ActionRenewCheck, planner.ActionCancelOrder:
		return string(e.Action) + " " + cmp.Or(e.ToVersion, "removal")
	}
	return string(e.Action)
}

// DryRunError returns the result of a dry run: an error if the real command would fail for some machines.
func DryRunError(plan *release.Plan) error {
	failed := slices.DeleteFunc(slices.Clone(plan.Outcomes), func(o planner.Outcome) bool { return o.Err == nil })
	if len(failed) == 0 {
		return nil
	}
	return fault.New(fault.Partial, "partial", "%s would get no order", phrase.CountWithNoun(len(failed), "machine", "machines")).
		WithSteps(fault.Of(failed[0].Err).Steps()...)
}

// ConfirmAndApply carries out a plan that ShowPlan has printed. At a terminal, it first asks about a doubtful plan, unless
// "yes" is set. A script needs "yes" for a downgrade that its command line does not name.
func ConfirmAndApply(ctx context.Context, c *command.Call, plan *release.Plan, yes bool) (_ release.SentBatch, err error) {
	switch {
	case plan.HasUnaskedDowngrade:
		err = ConfirmDowngrade(ctx, c, yes)
	case len(plan.ConfirmWarnings) > 0:
		err = c.ConfirmIfInteractive(ctx, yes, confirmQuestion)
	}
	if err != nil {
		return release.SentBatch{}, err
	}
	return plan.Apply(ctx)
}
