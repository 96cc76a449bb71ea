package release

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/fanout"
)

// Selection says which machines a release is for, now and later. An empty one selects all.
type Selection struct {
	Selector string   `json:"selector,omitempty"`
	Names    []string `json:"names,omitempty"` // names, IDs and patterns
	Except   []string `json:"except,omitempty"`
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
	return strings.Join(words, " ")
}

func (s Selection) about(mark wire.ReleaseMark) *wire.BatchAbout {
	return &wire.BatchAbout{Kind: wire.KindRelease, Release: &mark, Selector: s.Selector, Names: s.Names, All: s.Selector == "" && len(s.Names) == 0}
}

// filter is for the team's record of a batch.
func (s Selection) filter() *wire.MachineFilter {
	return &wire.MachineFilter{Selector: s.Selector, Names: strings.Join(s.Names, " "), Except: strings.Join(s.Except, " ")}
}

// choose returns the machines whose signed entries match. A name counts only if a person has confirmed it.
func (s Selection) choose(machines []*machine) ([]*machine, error) {
	match, err := fanout.MatchLabels(s.Selector)
	if err != nil {
		return nil, fault.Usagef("%w", err)
	}
	names, except := planeclient.NewNameSet(s.Names), planeclient.NewNameSet(s.Except)
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool {
		name := m.Name
		if m.HasOwnName() {
			name = ""
		}
		return m.isRetired() || !match(m.Labels) || len(s.Names) > 0 && !names.Has(name, m.ID) || except.Has(m.Name, m.ID)
	}), nil
}

// chooseTyped is choose for a selection that a person has just typed, and that may therefore have a mistake.
func (s Selection) chooseTyped(machines []*machine) ([]*machine, error) {
	if err := s.checkNames(machines); err != nil {
		return nil, err
	}
	chosen, err := s.choose(machines)
	if err == nil && len(chosen) == 0 {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine of the team matches %s", s).
			WithHint("a release selects by the labels in the team's directory; pull it, or set them with fleet label")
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
				WithHint("a release needs whole names; pull the team's directory, or run: fleet team save --all")
		}
	}
	return nil
}
