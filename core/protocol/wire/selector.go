package wire

import (
	"fmt"
	"slices"
	"strings"
)

// Selector is a list of conditions on labels: k=v, k==v or k!=v, separated by
// commas. A machine must meet all of them. k!=v also selects machines without the
// label k.
type Selector []SelectorTerm

// SelectorTerm is one condition.
type SelectorTerm struct {
	Key, Value string
	Negated    bool // true for k!=v
}

// maxSelector limits a selector, in bytes.
const maxSelector = 4096

// ParseSelector reads a selector. An empty one selects every machine.
func ParseSelector(s string) (Selector, error) {
	if s == "" {
		return nil, nil
	}
	if len(s) > maxSelector {
		return nil, fmt.Errorf("the selector is longer than %d bytes", maxSelector)
	}

	var sel Selector
	for part := range strings.SplitSeq(s, ",") {
		k, v, ok := strings.Cut(part, "=")
		if !ok {
			return nil, fmt.Errorf("%q is not a condition of the form k=v or k!=v", part)
		}

		t := SelectorTerm{Key: k, Value: strings.TrimPrefix(v, "=")}
		if before, ok0 := strings.CutSuffix(k, "!"); ok0 {
			t.Key, t.Negated = before, true
			t.Value = v
		}

		if CheckName(t.Key) != nil || CheckLabelValue(t.Value) != nil {
			return nil, fmt.Errorf("%q is not a condition of the form k=v or k!=v", part)
		}
		sel = append(sel, t)
	}

	return sel, nil
}

// Match reports whether labels meet every condition.
func (s Selector) Match(labels map[string]string) bool {
	for _, t := range s {
		v, ok := labels[t.Key]
		if (ok && v == t.Value) == t.Negated {
			return false
		}
	}
	return true
}

// LabelSelector is a parsed selector with all kinds of terms.
type LabelSelector struct {
	terms Selector
	sets  []LabelSetCondition
}

// ParseLabelSelector parses the text of --selector.
func ParseLabelSelector(selector string) (s LabelSelector, err error) {
	plain, sets, err := SplitLabelSets(selector)
	if err != nil {
		return s, err
	}
	terms, err := ParseSelector(plain)
	return LabelSelector{terms, sets}, err
}

// Match reports whether the labels satisfy all terms.
func (s LabelSelector) Match(labels map[string]string) bool {
	return s.terms.Match(labels) && !slices.ContainsFunc(s.sets, func(set LabelSetCondition) bool { return !set.Match(labels) })
}

// Keys returns the keys that the terms use.
func (s LabelSelector) Keys() (keys []string) {
	for _, term := range s.terms {
		keys = append(keys, term.Key)
	}
	for _, set := range s.sets {
		keys = append(keys, set.Key)
	}
	return keys
}
