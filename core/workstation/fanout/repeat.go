package fanout

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeat limits the list of machines in a suggested command, in bytes.
const maxRepeat = 4096

// lineFor returns the command line for other machines, or "" if there is none.
func (s *Selection) lineFor(c *command.Call, labels []string) string {
	set := strings.Join(nameset.Fold(labels), ",")
	if s.argsFor == nil || set == "" || len(set) > maxRepeat {
		return ""
	}
	selectors := Selectors()
	flags := slices.DeleteFunc(c.Typed(), func(f command.TypedFlag) bool { return selectors.Has(f.Name) })
	for i, f := range flags {
		if setsVariable(f) {
			name, _, _ := strings.Cut(f.Value, "=")
			flags[i].Value = name + "=…" // the value may be a secret, and this line ends up in logs
		}
	}
	return command.Quote(c.Line(s.argsFor(set), flags)...)
}

func setsVariable(f command.TypedFlag) bool { return f.Name == "env" && strings.Contains(f.Value, "=") }

// adviseRepeat says how to run the command again on the machines that are left to do.
func (s *Selection) adviseRepeat(c *command.Call, left Left) {
	if left.Unlinked && s.Spec.Linked {
		c.Notef("--reachable leaves out the machines without a link")
	}
	line := s.lineFor(c, slices.Concat(left.Failed, left.NotBegun))
	if line == "" || s.DryRun {
		return
	}
	c.Notef("to repeat it for them: %s", line)
	if slices.ContainsFunc(c.Typed(), setsVariable) {
		c.Notef("replace each … in --env with its value first")
	}
}
