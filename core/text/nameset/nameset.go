// Package nameset sorts, folds and expands the names of machines, in the notation of ClusterShell: web-[1-3,5].
//
// Expand reads what FoldIntoRanges writes, so a user can paste one command's summary into the next command.
//
// The package must not know where names come from.
package nameset

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// countLeadingDigits returns the length of the run of digits at the start of s.
func countLeadingDigits(s string) int {
	n := 0
	for n < len(s) && isDigit(s[n]) {
		n++
	}
	return n
}

// CompareNatural orders names as people do: web-2 comes before web-10. It returns 0 only for equal names.
func CompareNatural(a, b string) int {
	for x, y := a, b; x != "" && y != ""; {
		n, m := countLeadingDigits(x), countLeadingDigits(y)
		if n == 0 || m == 0 {
			if x[0] != y[0] {
				return cmp.Compare(x[0], y[0])
			}
			x, y = x[1:], y[1:]
		} else {
			p, q := strings.TrimLeft(x[:n], "0"), strings.TrimLeft(y[:m], "0")
			if order := cmp.Or(cmp.Compare(len(p), len(q)), strings.Compare(p, q)); order != 0 {
				return order
			}
			x, y = x[n:], y[m:]
		}

		if (x == "") != (y == "") {
			return cmp.Compare(len(x), len(y))
		}
	}

	return strings.Compare(a, b)
}

// maxDigits keeps a number within an int of 32 bits.
const maxDigits = 9

// stem is a name without its last number.
type stem struct{ prefix, suffix string }

// splitLastNumber returns the last number of a name, or "" if it has none that can be folded.
func splitLastNumber(name string) (stem, string) {
	end := strings.LastIndexAny(name, "0123456789") + 1
	start := end
	for start > 0 && isDigit(name[start-1]) {
		start--
	}
	if start == end || end-start > maxDigits {
		return stem{prefix: name}, ""
	}
	return stem{name[:start], name[end:]}, name[start:end]
}

// FoldIntoRanges returns the names as few words, sorted. Names that differ only in their last number share a word.
func FoldIntoRanges(names []string) []string {
	names = slices.Compact(slices.SortedFunc(slices.Values(names), CompareNatural))
	var words []string
	indexByStem := map[stem]int{} // in words

	numbers := map[stem][]string{}
	for _, name := range names {
		s, number := splitLastNumber(name)
		if _, seen := indexByStem[s]; number == "" || !seen {
			words = append(words, name)
			if number != "" {
				indexByStem[s] = len(words) - 1
			}
		}
		if number != "" {
			numbers[s] = append(numbers[s], number)
		}
	}

	for s, all := range numbers {
		if len(all) > 1 {
			words[indexByStem[s]] = s.prefix + "[" + formatRanges(all) + "]" + s.suffix
		}
	}

	return words
}

// formatRanges joins sorted numbers. A range has the width of its first number.
func formatRanges(numbers []string) string {
	var parts []string
	for len(numbers) > 0 {
		first, _ := strconv.Atoi(numbers[0])
		n := 1
		for n < len(numbers) && numbers[n] == fmt.Sprintf("%0*d", len(numbers[0]), first+n) {
			n++
		}
		part := numbers[0]
		if n > 1 {
			part += "-" + numbers[n-1]
		}
		parts = append(parts, part)
		numbers = numbers[n:]
	}

	return strings.Join(parts, ",")
}

// Summarize returns the folded names for a message. It names at most "most" words, and counts the others.
func Summarize(names []string, most int) string {
	words := FoldIntoRanges(names)
	if len(words) <= most {
		return strings.Join(words, ",")
	}
	return fmt.Sprintf("%s and more (%d in all)", strings.Join(words[:most], ","), len(names))
}
