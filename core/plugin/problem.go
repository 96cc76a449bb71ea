package plugin

import (
	"fmt"
	"strings"

	"fleet.example/fleet/core/fault"
)

// Error codes for plugins.
const (
	CodeMissing    = "plugin_missing"
	CodeNotTaken   = "plugin_not_taken" // the file exists, but fleet refuses to run it, for example because other accounts can write to it
	CodeAltered    = "plugin_altered"   // the file's hash does not match the lock file
	CodeTooOld     = "plugin_too_old"
	CodeTooNew     = "plugin_too_new"
	CodeSlow       = "plugin_slow"
	CodeCrashed    = "plugin_crashed"
	CodeGarbled    = "plugin_garbled" // the plugin's output does not follow the protocol
	CodeNotStarted = "plugin_not_started"
	CodeNotSynced  = "plugin_not_synced" // the team has pinned builds that the user has not fetched
	CodePinned     = "plugin_pinned"     // the request contradicts the team's pin
)

// pluginError returns the error for a failed plugin. The text starts with the plugin's file, its
// version and fleet's version.
func (c *Catalog) pluginError(code, file, version, format string, args ...any) *fault.Error {
	if version == "" {
		version = "unknown version"
	} else {
		version = "version " + version
	}
	what := fmt.Sprintf(format, args...)
	return fault.New(fault.Failure, code, "plugin %s (%s, fleet %s) %s", file, version, c.fleetVersion(), what)
}

func (c *Catalog) fleetVersion() string {
	if c.FleetVersion == "" {
		return "unknown"
	}
	return c.FleetVersion
}

// describeLastStderr quotes the most important line of a plugin's standard error, for an error
// message.
func describeLastStderr(stderr string) string {
	lines := strings.FieldsFunc(stderr, func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return "it printed no error"
	}

	// Quote the last line. After a Go panic, quote the panic's first line instead, because it says what happened.
	say := lines[len(lines)-1]
	for _, l := range lines {
		if strings.HasPrefix(l, "panic: ") || strings.HasPrefix(l, "fatal error: ") {
			say = l
			break
		}
	}

	if len(say) > 300 {
		say = say[:300] + "…"
	}

	return fmt.Sprintf("its last output was %q", say)
}
