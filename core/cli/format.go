package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// clean makes text from another computer safe to print.
func clean(s string) string { return printable.Line(s) }

// fit escapes control characters in s and shortens the result to n characters.
func fit(s string, n int) string { return command.Fit(s, n) }

// age formats a duration with one unit: 4s, 3m, 5h, 2d.
func age(d time.Duration) string {
	switch {
	case d < 0:
		return "0s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

func ageOf(s *float64) string {
	if s == nil {
		return "-"
	}
	return age(time.Duration(*s * float64(time.Second)))
}

// byteSize formats a number of bytes as one word: 512MiB, 7.5GiB.
func byteSize(n int64) string {
	switch {
	case n < 1<<30:
		return fmt.Sprintf("%dMiB", n>>20)
	case n < 1<<40:
		return fmt.Sprintf("%.1fGiB", float64(n)/(1<<30))
	}
	return fmt.Sprintf("%.1fTiB", float64(n)/(1<<40))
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

// pairs formats a map as k=v,… in the order of the keys.
func pairs(m map[string]string) string {
	out := make([]string, 0, len(m))
	for k, v := range m {
		out = append(out, k+"="+v)
	}
	slices.Sort(out)
	return strings.Join(out, ",")
}
