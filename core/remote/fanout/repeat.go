package fanout

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeat limits the list of machines in a suggested command, in bytes.
const maxRepeat = 4096

// LineFor returns the command line for other machines, as command.Call.Again does, or "" if there is none.
func (s *Selection) LineFor(c *command.Call, labels []string, more ...command.Change) string {
	set := strings.Join(nameset.Fold(labels), ",")
	if s.argsFor == nil || set == "" || len(set) > maxRepeat {
		return ""
	}
	return c.Again(append([]command.Change{onlyFor(set, s.argsFor(set))}, more...)...)
}

// OnlyFor replaces the user's selection with a set of machines, in a command that has no other arguments.
func OnlyFor(set string) command.Change { return onlyFor(set, []string{set}) }

func onlyFor(set string, args []string) command.Change {
	return command.WithArgs("only for "+command.Quote(set), args, Selectors().Names()...)
}

// adviseRepeat says how to run the command again on the machines that are left to do.
func (s *Selection) adviseRepeat(c *command.Call, left Left) {
	if left.Unlinked && s.Spec.Linked {
		c.Notef("--reachable skips machines without a link")
	}

	var more []command.Change
	if left.Unlinked && withoutSSH[c.Name()] == orOrder { // the same command would fail again
		more = append(more, command.With(orOrderFlag))
	}

	line := s.LineFor(c, slices.Concat(left.Failed, left.NotBegun), more...)
	if line == "" || s.DryRun {
		return
	}

	c.Notef("to retry on these machines: %s", line)
}
