package fanout

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeat limits the list of machines in a suggested command, in bytes.
const maxRepeat = 4096

// LineFor returns the command line for other machines, or "" if there is none.
func (s *Selection) LineFor(c *command.Call, labels []string, more ...command.TypedFlag) string {
	set := strings.Join(nameset.Fold(labels), ",")
	if s.argsFor == nil || set == "" || len(set) > maxRepeat {
		return ""
	}
	selectors := Selectors()
	flags := slices.DeleteFunc(c.Typed(), func(f command.TypedFlag) bool {
		return selectors.Has(f.Name) || slices.ContainsFunc(more, func(m command.TypedFlag) bool { return m.Name == f.Name })
	})
	return c.Repeat(s.argsFor(set), append(flags, more...))
}

// adviseRepeat says how to run the command again on the machines that are left to do.
func (s *Selection) adviseRepeat(c *command.Call, left Left) {
	if left.Unlinked && s.Spec.Linked {
		c.Notef("--reachable skips machines without a link")
	}

	var more []command.TypedFlag
	if left.Unlinked && withoutSSHHint(c, "") == orOrder { // the same command would fail again
		more = append(more, orOrderFlag)
	}

	line := s.LineFor(c, slices.Concat(left.Failed, left.NotBegun), more...)
	if line == "" || s.DryRun {
		return
	}

	c.Notef("to retry on these machines: %s", line)
	NoteHiddenVariables(c)
}

// NoteHiddenVariables follows a line of LineFor.
func NoteHiddenVariables(c *command.Call) {
	if slices.ContainsFunc(c.Typed(), command.TypedFlag.SetsVariable) {
		c.Notef("replace each … in --env with its value first")
	}
}
