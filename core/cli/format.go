package cli

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// clean makes untrusted text safe to print.
func clean(s string) string { return printable.Line(s) }

// fit escapes control characters in s and shortens the result to n characters.
func fit(s string, n int) string { return command.Fit(s, n) }

func ageOf(s *float64) string {
	if s == nil {
		return "-"
	}
	return printable.Age(time.Duration(*s * float64(time.Second)))
}

// shadeOf returns the color for a state.
func shadeOf(word string) shade {
	switch word {
	case wire.Present, wire.LifecycleRunning, wire.Ready:
		return good
	case wire.Absent:
		return bad
	case wire.Blocked, wire.LifecycleStopped, wire.LifecycleUnknown:
		return warning
	}
	return plain
}

// shown returns the name of a machine, or its ID if it has no name.
func shown(name, id string) string {
	if name == "" {
		return clean(id)
	}
	return clean(name)
}

// pairs formats a map as a sorted, comma-separated list of k=v pairs.
func pairs(m map[string]string) string {
	out := make([]string, 0, len(m))
	for k, v := range m {
		out = append(out, k+"="+v)
	}
	slices.Sort(out)
	return strings.Join(out, ",")
}
