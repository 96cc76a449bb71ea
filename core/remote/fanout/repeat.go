package fanout

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeatBytes limits the list of machines in a suggested command, in bytes.
const maxRepeatBytes = 4096

// CommandLineFor returns the command line for other machines, as command.Call.RerunCommand does, or "" if there is none.
func (s *Selection) CommandLineFor(c *command.Call, labels []string, more ...command.Change) string {
	set := strings.Join(nameset.Fold(labels), ",")
	if s.argsFor == nil || set == "" || len(set) > maxRepeatBytes {
		return ""
	}
	return c.RerunCommand(append([]command.Change{replaceSelection(set, s.argsFor(set))}, more...)...)
}

// ReplaceSelection replaces the user's selection with a set of machines, in a command that has no other arguments.
func ReplaceSelection(set string) command.Change { return replaceSelection(set, []string{set}) }

func replaceSelection(set string, args []string) command.Change {
	return command.WithArgs("only for "+command.Quote(set), args, SelectionFlags().Names()...)
}

// suggestRetry says how to run the command again on the machines that are left to do.
func (s *Selection) suggestRetry(c *command.Call, unfinished Unfinished) {
	if unfinished.AnyUnlinked && s.Spec.NeedsLink {
		c.Notef("--reachable skips machines without a link")
	}

	var more []command.Change
	if unfinished.AnyUnlinked && withoutSSHHints[c.Name()] == orOrder { // the same command would fail again
		more = append(more, command.With(orOrderFlag))
	}

	line := s.CommandLineFor(c, slices.Concat(unfinished.Failed, unfinished.NotBegun), more...)
	if line == "" || s.DryRun {
		return
	}

	c.Notef("to retry on these machines: %s", line)
}
