package factory

import (
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/workstation/localstate"
)

// HintScope makes suggested commands name their plane and team, if the account knows another plane (R58). They name even
// the default plane, because the next login changes it. They never name a token, an invitation or a pin.
func HintScope() *command.HintScope {
	return &command.HintScope{Flags: planeHintFlags, IsExemptCommand: needsNoPlane}
}

// needsNoPlane reports whether a command chooses its own plane, or uses none.
func needsNoPlane(words []string) bool {
	switch words[0] {
	case "completion", "login", "mux", "version":
		return true
	case "plugin":
		return !slices.Contains(words, "sync") && !slices.Contains(words, "--team")
	case "setup":
		return !slices.ContainsFunc(words, func(word string) bool { return word == "--restore" || strings.HasPrefix(word, "--restore=") })
	case "team":
		return len(words) > 1 && (words[1] == "use" || words[1] == "recover")
	}
	return false
}

func planeHintFlags(c *command.Call) []command.TypedFlag {
	if f, hasFactory := c.Resources.(*Factory); hasFactory {
		return (*f.planeFlagsForHints.Load())()
	}
	return planeFlags(c, cmdflags.GlobalsOf(c).Plane) // the command line is invalid
}

// setHintPlane records which plane the command uses. The flags are computed once, because a list can have a hint in each row.
func (f *Factory) setHintPlane(plane string) {
	f.planeFlagsForHints.Store(new(sync.OnceValue(func() []command.TypedFlag { return planeFlags(f.rootCall.Call, plane) })))
}

// unknownPlane stands for a plane that fleet cannot name. A command with it fails, and so does not use the default.
const unknownPlane = "URL"

// MarkHintPlaneUnknown is for a command that learns its plane from a team or an invitation. Until it selects that plane, its hints
// do not name the previous default.
func (f *Factory) MarkHintPlaneUnknown() {
	if !f.globals.PlaneGiven || f.globals.Plane == "" {
		f.setHintPlane(unknownPlane)
	}
}

// planeFlags returns the flags that select a plane, given as a URL or a host name, or as "" if the user named none.
func planeFlags(c *command.Call, plane string) (flags []command.TypedFlag) {
	account := localstate.DirsOf(c.Getenv) // even for a job, because a user pastes the command
	globals := cmdflags.GlobalsOf(c)
	isJob := c.Getenv(InviteVariable) != ""
	if plane == "" && globals.TeamDir == "" && !isJob {
		if p, err := account.OpenPlane(""); err == nil {
			plane = p.URL()
		}
	}

	url, err := localstate.NormalizeURL(account.PlaneURLForHost(plane))
	if !account.KnowsOtherPlane(url) {
		return nil
	}

	switch teamNamesPlane := plane == "" && globals.TeamDir != ""; {
	case err == nil:
		flags = append(flags, command.TypedFlag{Name: cmdflags.PlaneFlag, Value: url})
	case !teamNamesPlane:
		flags = append(flags, command.TypedFlag{Name: cmdflags.PlaneFlag, Value: unknownPlane})
	}

	if globals.TeamGiven && globals.TeamDir != "" {
		if dir, err := cmdflags.AbsTeamDir(c, globals.TeamDir); err == nil {
			flags = append(flags, command.TypedFlag{Name: "team", Value: dir})
		}
	}
	return flags
}
