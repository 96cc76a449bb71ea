package wire

import (
	"fmt"
	"slices"
	"strings"
)

// LabelSetCondition is a condition of the form "k in (a,b)", "k notin (a,b)", "k" or "!k". The client applies it, so that it
// works with every plane. Like k!=v, notin also selects machines without the label.
type LabelSetCondition struct {
	Key     string
	Values  []string // nil for any value
	Negated bool
}

// Match reports whether labels meet the condition.
func (s LabelSetCondition) Match(labels map[string]string) bool {
	value, has := labels[s.Key]
	isInSet := has && (s.Values == nil || slices.Contains(s.Values, value))
	return isInSet != s.Negated
}

// SplitLabelSets separates the LabelSetCondition conditions of a selector from those that ParseSelector reads.
func SplitLabelSets(selector string) (plain string, sets []LabelSetCondition, err error) {
	if len(selector) > maxSelector {
		return "", nil, fmt.Errorf("the selector is longer than %d bytes", maxSelector)
	}

	var terms []string
	for rest, more := selector, selector != ""; more; {
		open := strings.IndexByte(rest, '(')
		if comma := strings.IndexByte(rest, ','); open < 0 || (comma >= 0 && comma < open) {
			var term string
			term, rest, more = strings.Cut(rest, ",")
			term = strings.TrimSpace(term)
			if key, not := strings.CutPrefix(term, "!"); CheckName(key) == nil {
				sets = append(sets, LabelSetCondition{Key: key, Negated: not})
			} else {
				terms = append(terms, term)
			}
			continue
		}

		values, after, closed := strings.Cut(rest[open+1:], ")")
		set, valid := parseSetCondition(rest[:open], values)
		between, next, found := strings.Cut(after, ",")
		if !closed || !valid || strings.TrimSpace(between) != "" {
			return "", nil, fmt.Errorf("%q is not a condition of the form k in (a,b) or k notin (a,b)", rest)
		}

		sets = append(sets, set)
		rest, more = next, found
	}

	if slices.Contains(terms, "") {
		return "", nil, fmt.Errorf("%q has an empty condition", selector)
	}

	return strings.Join(terms, ","), sets, nil
}

func parseSetCondition(head, values string) (set LabelSetCondition, valid bool) {
	words := strings.Fields(head)
	if len(words) != 2 || CheckName(words[0]) != nil || (words[1] != "in" && words[1] != "notin") {
		return set, false
	}

	set = LabelSetCondition{Key: words[0], Negated: words[1] == "notin"}
	for value := range strings.SplitSeq(values, ",") {
		value = strings.TrimSpace(value)
		if value == "" || CheckLabelValue(value) != nil { // an empty value may be an unset shell variable
			return set, false
		}
		set.Values = append(set.Values, value)
	}

	return set, true
}
