package availability

import (
	"cmp"
	"slices"
)

// span is the time from one Unix second up to, but not including, another. It is empty unless from < until.
type span struct{ from, until int64 }

func (s span) isEmpty() bool { return s.from >= s.until }

// spans is a set of seconds. Its elements are sorted, and neither overlap nor are empty.
type spans []span

// unionOf returns the seconds that are in any of the spans.
func unionOf(all []span) (set spans) {
	for _, s := range slices.SortedFunc(slices.Values(all), func(a, b span) int { return cmp.Compare(a.from, b.from) }) {
		last := len(set) - 1
		switch {
		case s.isEmpty():
		case last >= 0 && s.from <= set[last].until:
			set[last].until = max(set[last].until, s.until)
		default:
			set = append(set, s)
		}
	}
	return set
}

// secondsWithin returns how many of the set's seconds are in a span.
func (set spans) secondsWithin(window span) (total int64) {
	for _, s := range set {
		total += max(0, min(s.until, window.until)-max(s.from, window.from))
	}
	return total
}

// secondsOutside returns how many seconds of a span are not in the set.
func (set spans) secondsOutside(window span) int64 {
	return max(0, window.until-window.from) - set.secondsWithin(window)
}
