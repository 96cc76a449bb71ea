package planeclient

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/redact"
)

// localFilter is the part of a filter that the client applies, because the plane does not.
type localFilter struct {
	wire.MachineFilter
	facts, releases      wire.Selector
	labelSets            []wire.LabelSetCondition
	names, excludedNames nameset.Set
}

func newLocalFilter(f wire.MachineFilter) (*localFilter, error) {
	l := &localFilter{MachineFilter: f, names: nameset.NewSet(strings.Fields(f.Names)), excludedNames: nameset.NewSet(strings.Fields(f.ExceptNames))}
	var err error
	if l.facts, err = wire.ParseFactConditions(f.FactConditions); err != nil {
		return nil, fault.Usagef("--fact: %s", err)
	}

	if l.releases, err = wire.ParseReleaseConditions(f.ReleaseConditions); err != nil {
		return nil, fault.Usagef("--release: %s", err)
	}
	if _, l.labelSets, err = wire.SplitLabelSets(f.LabelSelector); err != nil {
		return nil, fault.Usagef("--selector: %s", err)
	}

	return l, nil
}

// match returns an error if it cannot tell whether the filter selects the machine.
func (l *localFilter) match(m *wire.Machine) (bool, error) {
	switch {
	case l.Names != "" && !l.names.Has(m.Name, m.ID),
		l.excludedNames.Has(m.Name, m.ID),
		slices.ContainsFunc(l.releases, func(c wire.SelectorTerm) bool { return (m.Release(c.Key).Version == c.Value) == c.Negated }),
		slices.ContainsFunc(l.labelSets, func(s wire.LabelSetCondition) bool { return !s.Match(m.Labels) }):
		return false, nil
	}

	var unknown error
	for _, condition := range l.facts {
		switch {
		case mayBeRedactedFrom(m.Facts[condition.Key], condition.Value):
			unknown = fault.New(fault.Usage, "fact_hidden",
				"cannot tell whether the fact %s of %s is %q, because the plane hides values that look like network addresses",
				condition.Key, cmp.Or(m.Name, m.ID), condition.Value).
				WithHint("select by a label, or let the machine report the value in another form, such as 2.14.1+0 for 2.14.1.0")
		case !(wire.Selector{condition}).Match(m.Facts):
			return false, nil
		}
	}

	return unknown == nil, unknown
}

// mayBeRedactedFrom reports whether the plane may have made the stored value of a fact out of this one (R18).
func mayBeRedactedFrom(stored, value string) bool {
	if stored == value {
		return false
	}
	isWhollyRedacted := stored == redact.Placeholder && redact.LooksLikeAddress(value)
	return isWhollyRedacted || stored == redact.Addresses(value)
}
