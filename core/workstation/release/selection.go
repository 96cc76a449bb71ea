package release

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/operator"
)

// Selection says which machines a release is for, now and later. An empty one selects all.
type Selection struct {
	Selector string   `json:"selector,omitempty"`
	Names    []string `json:"names,omitempty"` // names, IDs and patterns
	Except   []string `json:"except,omitempty"`
	// Or has further selections, whose machines belong too. They have no Or of their own.
	Or []Selection `json:"or,omitempty"`
}

// parts returns the alternatives of a selection, each without Or.
func (s Selection) parts() []Selection {
	others := s.Or
	s.Or = nil
	return append([]Selection{s}, others...)
}

// anyOf returns the selection that has the machines of all parts. There must be at least one part.
func anyOf(parts []Selection) Selection {
	var needed []Selection
	for _, part := range parts {
		if !part.isCoveredBy(needed) {
			needed = append(slices.DeleteFunc(needed, part.covers), part)
		}
	}
	all := needed[0]
	all.Or = needed[1:]
	return all
}

// without returns the selection with these names or IDs as further exceptions.
func (s Selection) without(machines []string) Selection {
	parts := s.parts()
	for i := range parts {
		parts[i].Except = slices.Concat(parts[i].Except, machines)
	}
	return anyOf(parts)
}

// limitedTo returns a selection of just these machines, of which s must select at least one. It keeps the labels, so that a
// machine still leaves the selection when it loses a label.
func (s Selection) limitedTo(machines []*machine) Selection {
	var parts []Selection
	for _, part := range s.parts() {
		chosen, _ := part.choose(machines) // the caller has parsed s
		part.Names = nil
		for _, m := range chosen {
			if m.HasOwnName() {
				part.Names = append(part.Names, m.ID)
			} else {
				part.Names = append(part.Names, m.label())
			}
		}
		if len(chosen) > 0 {
			parts = append(parts, part)
		}
	}
	return anyOf(parts)
}

// covers reports whether s selects every present and future machine of the other part. It compares only the texts, so it can
// miss a match.
func (s Selection) covers(other Selection) bool {
	labels := s.Selector == "" || s.Selector == other.Selector
	if !labels && !strings.Contains(s.Selector+other.Selector, "(") {
		labels = isSubset(strings.Split(s.Selector, ","), strings.Split(other.Selector, ","))
	}
	names := len(s.Names) == 0 || len(other.Names) > 0 && isSubset(other.Names, s.Names)
	return labels && names && isSubset(s.Except, other.Except)
}

func (s Selection) isCoveredBy(parts []Selection) bool {
	for _, own := range s.parts() {
		if !slices.ContainsFunc(parts, func(part Selection) bool { return part.covers(own) }) {
			return false
		}
	}
	return true
}

func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(word string) bool { return !slices.Contains(all, word) })
}

// namesOnly reports whether each part lists its machines by name, so that no further machine can come to match.
func (s Selection) namesOnly() bool {
	return !slices.ContainsFunc(s.parts(), func(part Selection) bool {
		return len(part.Names) == 0 || slices.ContainsFunc(part.Names, nameset.IsPattern)
	})
}

func (s Selection) String() string {
	words := slices.Clone(s.Names)
	if s.Selector != "" {
		words = append(words, s.Selector)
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

// args returns the words that make this selection on a command line, or nil if no words do.
func (s Selection) args() (words []string) {
	switch {
	case len(s.Or) > 0, s.Selector != "" && len(s.Names) > 0:
		return nil
	case s.Selector != "":
		words = []string{"-l", s.Selector}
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

func (s Selection) about(mark wire.ReleaseMark) *wire.BatchAbout {
	return &wire.BatchAbout{Kind: wire.KindRelease, Release: &mark, Selector: s.Selector, Names: s.Names, All: s.Selector == "" && len(s.Names) == 0}
}

// filter is for the team's record of a batch.
func (s Selection) filter() *wire.MachineFilter {
	return &wire.MachineFilter{Selector: s.Selector, Names: strings.Join(s.Names, " "), Except: strings.Join(s.Except, " ")}
}

// matcher returns the test for a machine's signed entry. A name counts only if a person has confirmed it.
func (s Selection) matcher() (func(*machine) bool, error) {
	var tests []func(*machine) bool
	for _, part := range s.parts() {
		labels, err := wire.ParseLabelSelector(part.Selector)
		if err != nil {
			return nil, fault.Usagef("%w", err)
		}
		names, except := nameset.NewSet(part.Names), nameset.NewSet(part.Except)
		tests = append(tests, func(m *machine) bool {
			name := m.Name
			if m.HasOwnName() {
				name = ""
			}
			return labels.Match(m.Labels) && (len(part.Names) == 0 || names.Has(name, m.ID)) && !except.Has(m.Name, m.ID)
		})
	}
	return func(m *machine) bool {
		return !m.isRetired() && slices.ContainsFunc(tests, func(test func(*machine) bool) bool { return test(m) })
	}, nil
}

// choose returns the machines that match.
func (s Selection) choose(machines []*machine) ([]*machine, error) {
	matches, err := s.matcher()
	if err != nil {
		return nil, err
	}
	return keep(machines, matches), nil
}

// chooseTyped is choose for a selection that a person has just typed, and that may therefore have a mistake.
func (s Selection) chooseTyped(machines []*machine) ([]*machine, error) {
	if err := s.checkNames(machines); err != nil {
		return nil, err
	}
	chosen, err := s.choose(machines)
	if err == nil && len(chosen) == 0 {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine of the team matches %s", s).
			WithSteps(
				remedy.Fix("a release selects by the labels in the team's directory; set them with fleet label"),
				operator.PullStep,
			)
	}
	return chosen, err
}

// checkNames returns an error for a name that no machine of the team has, because it is probably mistyped.
func (s Selection) checkNames(machines []*machine) error {
	known := map[string]bool{}
	for _, m := range machines {
		known[m.Name], known[m.ID] = true, true
	}
	for _, word := range slices.Concat(s.Names, s.Except) {
		if !known[word] && !nameset.IsPattern(word) {
			return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no machine with the name %q", word).
				WithSteps(
					remedy.Fix("a release needs whole names"),
					operator.PullStep,
					remedy.Fix("otherwise run", "team", "save", "--all"),
				)
		}
	}
	return nil
}
