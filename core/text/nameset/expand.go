package nameset

import (
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
)

// Limits of Expand.
const (
	MaxNames     = 100_000
	maxWordBytes = 1 << 20 // bytes
	maxNameBytes = 1 << 10 // bytes, before its ranges are expanded
)

var errTooMany = fmt.Errorf("it expands to more than %d names", MaxNames)

// HasSetSyntax reports whether a word has a range, a list or a pattern.
func HasSetSyntax(word string) bool { return strings.ContainsAny(word, "[],*?") }

// HasWildcard reports whether a name from Expand has a wildcard.
func HasWildcard(name string) bool { return strings.ContainsAny(name, "*?") }

// Match reports whether a name fits a name or a pattern from Expand. "*" stands for any text, and "?" for one character.
func Match(pattern, name string) bool {
	matches, _ := path.Match(pattern, name) // Expand leaves no brackets
	return matches
}

// Expand returns the names in a word. Commas separate names. Brackets hold numbers and ranges, such as [1-3,5] or
// [01:12], or a range of letters. Wildcards stay.
func Expand(word string) ([]string, error) {
	if len(word) > maxWordBytes {
		return nil, errors.New("it is too long")
	}

	var all []string
	names := []string{""}
	for rest := word + ","; rest != ""; {
		i := strings.IndexAny(rest, "[],")
		text, mark := rest[:i], rest[i]
		rest = rest[i+1:]

		values := []string{""}
		switch mark {
		case ']':
			return nil, errors.New("missing opening bracket")
		case '[':
			inner, after, closed := strings.Cut(rest, "]")
			if !closed {
				return nil, errors.New("missing closing bracket")
			}
			var err error
			if values, err = expandRanges(inner); err != nil {
				return nil, err
			}
			rest = after
		}

		if int64(len(all))+int64(len(names))*int64(len(values)) > MaxNames {
			return nil, errTooMany
		}
		if len(names[0])+len(text) > maxNameBytes {
			return nil, errors.New("it contains a name that is too long")
		}

		names = crossProduct(names, text, values)
		if mark == ',' {
			all = append(all, names...)
			names = []string{""}
		}
	}

	return all, nil
}

func crossProduct(heads []string, text string, tails []string) []string {
	var all []string
	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+text+tail)
		}
	}
	return all
}

func expandRanges(list string) ([]string, error) {
	var values []string
	for item := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(strings.Replace(item, ":", "-", 1), "-")
		if !isRange {
			to = from
		}

		first, last, format := parseRangeBounds(from, to)
		if format == "" || first > last {
			return nil, fmt.Errorf("%q is not a number or an ascending range", item)
		}
		if last-first >= MaxNames-len(values) {
			return nil, errTooMany
		}

		for n := first; n <= last; n++ {
			values = append(values, fmt.Sprintf(format, n))
		}
	}

	return values, nil
}

// parseRangeBounds returns the ends of a range, and the format of its values. The format is "" if the ends are malformed.
func parseRangeBounds(from, to string) (first, last int, format string) {
	isLetter := func(s string) bool { return len(s) == 1 && s[0] >= 'a' && s[0] <= 'z' }
	isNumber := func(s string) bool { return s != "" && countLeadingDigits(s) == len(s) && len(s) <= maxDigits }
	switch {
	case isLetter(from) && isLetter(to):
		return int(from[0]), int(to[0]), "%c"
	case isNumber(from) && isNumber(to):
		first, _ = strconv.Atoi(from)
		last, _ = strconv.Atoi(to)
		return first, last, "%0" + strconv.Itoa(len(from)) + "d"
	}
	return 0, 0, ""
}
