package fanout

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeatBytes limits the list of machines in a suggested command, in bytes.
const maxRepeatBytes = 4096

// RerunCommandFor returns the command line for other machines, as command.Call.RerunCommand does, or "" if there is none.
func (s *Selection) RerunCommandFor(c *command.Call, labels []string, more ...command.RerunChange) string {
	set := strings.Join(nameset.FoldIntoRanges(labels), ",")
	if s.argsForMachineSet == nil || set == "" || len(set) > maxRepeatBytes {
		return ""
	}
	return c.RerunCommand(append([]command.RerunChange{replaceSelection(set, s.argsForMachineSet(set))}, more...)...)
}

// ReplaceMachineSelection replaces the user's selection with a set of machines, in a command that has no other arguments.
func ReplaceMachineSelection(set string) command.RerunChange {
	return replaceSelection(set, []string{set})
}

func replaceSelection(set string, args []string) command.RerunChange {
	return command.WithArgs("only for "+command.Quote(set), args, SelectionFlags().Names()...)
}

// printRetryHint says how to run the command again on the machines that are left to do.
func (s *Selection) printRetryHint(c *command.Call, unfinished UnsuccessfulMachines) {
	if unfinished.AnyFailedWithoutLink && s.Spec.NeedsSSHLink {
		c.Notef("--reachable skips machines without a link")
	}

	var more []command.RerunChange
	if unfinished.AnyFailedWithoutLink && withoutSSHHints[c.FullCommandName()] == orOrder { // the same command would fail again
		more = append(more, command.WithFlag(orOrderFlag))
	}

	isUnsafe := func(label string) bool { return slices.Contains(unfinished.UnsafeToRepeat, label) }
	line := s.RerunCommandFor(c, slices.DeleteFunc(slices.Concat(unfinished.Failed, unfinished.NotBegun), isUnsafe), more...)
	if line == "" || s.DryRun {
		return
	}

	c.Notef("to retry on these machines: %s", line)
}
