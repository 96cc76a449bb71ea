package order

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
)

// A retry runs the scripts that were signed. These hints are for the person who has changed a script instead.

// printChangedScriptRerun prints the typed fleet run again, for the machines that are left.
func printChangedScriptRerun(c *command.Call, selection *fanout.Selection, report *fanout.Reporter, batch string) {
	isScript := func(f command.TypedFlag) bool { return slices.Contains([]string{"script", "verify", "undo"}, f.Name) }
	left := unfinishedMachinesIfFailed(c, report)
	if len(left) == 0 || !slices.ContainsFunc(c.TypedFlags(), isScript) {
		return
	}

	changes := []command.RerunChange{command.WithFlagValue("id", wire.NextCorrectionID(batch))}
	if cancel := cancelPrefixIfWaiting(report, batch); cancel != "" {
		changes = append(changes, command.WithShellPrefix(strings.TrimSpace(cancel)))
	}
	line := selection.RerunCommandFor(c, left, changes...)
	if line == "" {
		printGenericRerunHint(c, report, batch)
		return
	}

	c.Notef("if you change a script: %s", line)
}

// printUsedIDRerun follows the refusal of an ID that was used for another command. It prints the typed command with a new ID, for
// the machines that neither that command nor this one has changed.
func printUsedIDRerun(c *command.Call, selection *fanout.Selection, report *fanout.Reporter, id string, targets []batch.Target) {
	var left []string
	cancel := ""
	for _, t := range targets {
		if t.UsedID == nil || t.UsedID.MayHaveSucceeded {
			continue
		}
		left = append(left, report.MachineLabel(t.Machine))
		if t.UsedID.Waits {
			cancel = command.Quote("fleet", "order", "cancel", id) + " &&"
		}
	}

	changes := []command.RerunChange{command.WithFlagValue("id", wire.NextCorrectionID(id))}
	if cancel != "" {
		changes = append(changes, command.WithShellPrefix(cancel))
	}
	if line := selection.RerunCommandFor(c, left, changes...); line != "" && !c.WantsJSON() {
		c.Notef("to run it only where %s has not succeeded: %s", id, line)
	}
}

// printGenericRerunHint is for a command that does not know the command line of the batch.
func printGenericRerunHint(c *command.Call, report *fanout.Reporter, batch string) {
	left := unfinishedMachinesIfFailed(c, report)
	if len(left) == 0 {
		return
	}
	id := batch[strings.LastIndex(batch, ":")+1:] // without the submitter
	start := command.Quote("fleet", "run", strings.Join(nameset.FoldIntoRanges(left), ","), "--id", wire.NextCorrectionID(id))
	c.Notef("if you change the command or a script, run this with all the other original flags and arguments: %s%s", cancelPrefixIfWaiting(report, batch), start)
}

// cancelPrefixIfWaiting keeps the old script from the machines that still wait.
func cancelPrefixIfWaiting(report *fanout.Reporter, batch string) string {
	if len(report.Unsuccessful().WaitingWithReasons) == 0 {
		return ""
	}
	return command.Quote("fleet", "order", "cancel", batch) + " && "
}

// unfinishedMachinesIfFailed returns nil unless a machine has failed, and a person reads the output.
func unfinishedMachinesIfFailed(c *command.Call, report *fanout.Reporter) []string {
	left := report.Unsuccessful()
	if len(left.Failed) == 0 || c.WantsJSON() || c.Context().Err() != nil {
		return nil
	}
	labels := slices.Concat(left.Failed, left.NotBegun)
	for _, withReason := range left.WaitingWithReasons {
		label, _, _ := strings.Cut(withReason, " ")
		labels = append(labels, label)
	}
	return labels
}
