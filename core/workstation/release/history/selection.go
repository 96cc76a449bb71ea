package history

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

// Selection says which machines a release is for, now and later. An empty one selects all.
type Selection struct {
	LabelSelector string   `json:"selector,omitempty"` // the label selector, as for -l
	Names         []string `json:"names,omitempty"`    // names, IDs and patterns
	Except        []string `json:"except,omitempty"`   // the names, IDs and patterns of the excluded machines
	// Or lists alternative selections: a machine that matches any of them is selected too. They have no Or of their
	// own.
	Or []Selection `json:"or,omitempty"`
}

// Alternatives returns the alternatives of a selection, each without Or.
func (s Selection) Alternatives() []Selection {
	others := s.Or
	s.Or = nil
	return append([]Selection{s}, others...)
}

// AnyOf returns the union of the parts, dropping any that another part covers. There must be at least one part.
func AnyOf(parts []Selection) Selection {
	var needed []Selection
	for _, part := range parts {
		if !part.IsCoveredBy(needed) {
			needed = append(slices.DeleteFunc(needed, part.IsSupersetOf), part)
		}
	}
	all := needed[0]
	all.Or = needed[1:]
	return all
}

// Without returns the selection with these machines, given by name or ID, excluded.
func (s Selection) Without(machines []string) Selection {
	parts := s.Alternatives()
	for i := range parts {
		parts[i].Except = slices.Concat(parts[i].Except, machines)
	}
	return AnyOf(parts)
}

// LimitedTo narrows s to these machines, of which s must select at least one. It keeps the label selectors, so that a
// machine still leaves the selection when it loses a label.
func (s Selection) LimitedTo(machines []*Machine) Selection {
	var parts []Selection
	for _, part := range s.Alternatives() {
		chosen, _ := part.Select(machines) // the caller has parsed s
		part.Names = nil
		for _, m := range chosen {
			if m.hasSelfChosenName() {
				part.Names = append(part.Names, m.ID)
			} else {
				part.Names = append(part.Names, m.DisplayName())
			}
		}

		if len(chosen) > 0 {
			parts = append(parts, part)
		}
	}

	return AnyOf(parts)
}

// IsSupersetOf reports whether s selects every machine, present or future, that "other" selects. For example, role=kiosk
// covers role=kiosk,site=north. It ignores Or and compares only the text, so it may return false for a selection that
// is covered.
func (s Selection) IsSupersetOf(other Selection) bool {
	labels := s.LabelSelector == "" || s.LabelSelector == other.LabelSelector
	if !labels && !strings.Contains(s.LabelSelector+other.LabelSelector, "(") {
		labels = isSubset(strings.Split(s.LabelSelector, ","), strings.Split(other.LabelSelector, ","))
	}
	names := len(s.Names) == 0 || (len(other.Names) > 0 && isSubset(other.Names, s.Names))
	return labels && names && isSubset(s.Except, other.Except)
}

// IsCoveredBy reports whether every alternative of s is covered by one of the parts. See IsSupersetOf.
func (s Selection) IsCoveredBy(parts []Selection) bool {
	for _, own := range s.Alternatives() {
		if !slices.ContainsFunc(parts, func(part Selection) bool { return part.IsSupersetOf(own) }) {
			return false
		}
	}
	return true
}

func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(word string) bool { return !slices.Contains(all, word) })
}

// HasOnlyExactNames reports whether every alternative lists its machines by exact name or ID, so that it is not open to
// machines that join later.
func (s Selection) HasOnlyExactNames() bool {
	return !slices.ContainsFunc(s.Alternatives(), func(part Selection) bool {
		return len(part.Names) == 0 || slices.ContainsFunc(part.Names, nameset.HasWildcard)
	})
}

func (s Selection) String() string {
	words := slices.Clone(s.Names)
	if s.LabelSelector != "" {
		words = append(words, s.LabelSelector)
	}
	if len(words) == 0 {
		words = []string{"all"}
	}
	if len(s.Except) > 0 {
		words = slices.Concat(words, []string{"except"}, s.Except)
	}

	for _, other := range s.Or {
		words = append(words, "or", other.String())
	}

	return printable.Line(strings.Join(words, " "))
}

// Args returns the command-line arguments for this selection, or nil if a command line cannot express it.
func (s Selection) Args() (words []string) {
	switch {
	case len(s.Or) > 0, s.LabelSelector != "" && len(s.Names) > 0:
		return nil
	case s.LabelSelector != "":
		words = []string{"-l", s.LabelSelector}
	case len(s.Names) > 0:
		words = slices.Clone(s.Names)
	default:
		words = []string{"--all"}
	}

	for _, name := range s.Except {
		words = append(words, "--except", name)
	}

	return words
}

// BatchAbout describes a batch with this selection to the plane.
func (s Selection) BatchAbout(mark wire.ReleaseMark) *wire.BatchAbout {
	return &wire.BatchAbout{Kind: wire.KindRelease, Release: &mark, LabelSelector: s.LabelSelector,
		MachineNames: s.Names, All: s.LabelSelector == "" && len(s.Names) == 0}
}

// PlaneFilter returns the selection as a filter for the plane, as stored in the team's record of a batch. It ignores Or.
func (s Selection) PlaneFilter() *wire.MachineFilter {
	return &wire.MachineFilter{LabelSelector: s.LabelSelector, Names: strings.Join(s.Names, " "), ExceptNames: strings.Join(s.Except, " ")}
}

// Matcher returns a function that tests a machine's signed name and labels against the selection. A name that the
// machine chose itself selects nothing until a user confirms it. Retired machines never match.
func (s Selection) Matcher() (func(*Machine) bool, error) {
	var tests []func(*Machine) bool
	for _, part := range s.Alternatives() {
		labels, err := wire.ParseLabelSelector(part.LabelSelector)
		if err != nil {
			return nil, fault.Usagef("%w", err)
		}

		names, except := nameset.NewSet(part.Names), nameset.NewSet(part.Except)
		tests = append(tests, func(m *Machine) bool {
			name := m.Name
			if m.hasSelfChosenName() {
				name = ""
			}
			if !labels.Match(m.Labels) {
				return false
			}
			isNamed := len(part.Names) == 0 || names.Has(name, m.ID)
			return isNamed && !except.Has(m.Name, m.ID)
		})
	}

	return func(m *Machine) bool {
		return !m.IsReplacedOrExpired() && slices.ContainsFunc(tests, func(test func(*Machine) bool) bool { return test(m) })
	}, nil
}

// Select returns the machines that match.
func (s Selection) Select(machines []*Machine) ([]*Machine, error) {
	matches, err := s.Matcher()
	if err != nil {
		return nil, err
	}
	return Filter(machines, matches), nil
}

// SelectStrict is Select for a selection that the user just typed. It also returns an error if a name is unknown or
// nothing matches, because that is probably a typo.
func (s Selection) SelectStrict(machines []*Machine) ([]*Machine, error) {
	if err := s.checkNamesExist(machines); err != nil {
		return nil, err
	}

	chosen, err := s.Select(machines)
	if err == nil && len(chosen) == 0 {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine in the team matches %s", s).
			WithSteps(
				remedy.Fix("releases select machines by their labels in the team's directory; set them with fleet label"),
				remedy.Fix(phrase.GitPullHint),
			)
	}

	return chosen, err
}

// checkNamesExist returns an error for a name that no machine of the team has, because it is probably mistyped.
func (s Selection) checkNamesExist(machines []*Machine) error {
	known := map[string]bool{}
	for _, m := range machines {
		known[m.Name], known[m.ID] = true, true
	}

	for _, word := range slices.Concat(s.Names, s.Except) {
		if !known[word] && !nameset.HasWildcard(word) {
			return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no machine named %q", word).
				WithSteps(
					remedy.Fix("releases require full machine names"),
					remedy.Fix(phrase.GitPullHint),
					remedy.Fix("otherwise run", "team", "save", "--all"),
				)
		}
	}

	return nil
}

// ListsByName reports whether the selection lists this machine by its exact name or ID. Matching a pattern such as
// web-* does not count.
func (s Selection) ListsByName(m *Machine) bool {
	return slices.Contains(s.Names, m.Name) || slices.Contains(s.Names, m.ID)
}

// UserSelection returns the selection that the user typed for a revision. It returns the zero value if the body is
// unreadable, or if the selection has alternatives, which only fleet creates.
func (r *Revision) UserSelection() Selection {
	if r.OpenedBody == nil || len(r.Selection().Or) > 0 {
		return Selection{}
	}
	return r.Selection()
}
