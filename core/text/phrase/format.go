package phrase

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/text/printable"
)

// Sanitize makes untrusted text safe to print.
func Sanitize(s string) string { return printable.Line(s) }

// AgeFromSeconds formats a number of seconds as a short age, such as 3m. It returns "-" for nil.
func AgeFromSeconds(s *float64) string {
	if s == nil {
		return "-"
	}
	return printable.Age(time.Duration(*s * float64(time.Second)))
}

// MachineNameOrID returns the name of a machine, or its ID if it has no name.
func MachineNameOrID(name, id string) string {
	if name == "" {
		return Sanitize(id)
	}
	return Sanitize(name)
}

// FormatPairs formats a map as a sorted, comma-separated list of k=v pairs.
func FormatPairs(m map[string]string) string {
	out := make([]string, 0, len(m))
	for k, v := range m {
		out = append(out, k+"="+v)
	}
	slices.Sort(out)
	return strings.Join(out, ",")
}

// CountWithNoun returns n followed by the singular or the plural, as in "2 machines".
func CountWithNoun(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// BinarySize is like printable.Size, but prints sizes below 1 MiB in B or KiB.
func BinarySize(n int64) string {
	switch {
	case n < 1<<10:
		return fmt.Sprintf("%dB", n)
	case n < 1<<20:
		return fmt.Sprintf("%dKiB", n>>10)
	}
	return printable.Size(n)
}
