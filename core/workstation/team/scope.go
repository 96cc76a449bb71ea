package team

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/teamdir"
)

// MachineScope is the parsed value of --on: machine names or a label selector. It matches against the team's signed entries,
// never against the plane's names and labels.
type MachineScope struct {
	Names    []string // names, IDs and patterns
	Selector string
}

// ParseScope reads the values of a flag such as --on.
func ParseScope(flag string, values []string) (s MachineScope, err error) {
	var selectors []string
	for _, value := range values {
		if strings.ContainsAny(value, "=(") || strings.HasPrefix(value, "!") {
			selectors = append(selectors, value)
			continue
		}
		names, err := nameset.Expand(value)
		if err != nil {
			return s, fault.Usagef("%s %q: %w", flag, value, err)
		}
		s.Names = append(s.Names, names...)
	}

	if len(selectors) > 0 && len(values) > 1 {
		return s, fault.Usagef("%s takes either machine names or one selector", flag).
			WithSteps(remedy.Fix("a selector can have several values: " + flag + " 'site in (moor,fen)'"))
	}

	s.Selector = strings.Join(selectors, "")
	isEmpty := s.Selector == "" && len(s.Names) == 0
	if isEmpty || slices.Contains(s.Names, "") {
		return s, fault.Usagef("%s requires machine names or a selector such as site=moor", flag)
	}

	return s, nil
}

// Match returns the matching machines, sorted by name. A name that a machine chose for itself does not match until a
// user confirms it.
func (s MachineScope) Match(machines []teamdir.Machine) (chosen []teamdir.Machine, err error) {
	match, err := lookup.NewLabelMatcher(s.Selector)
	if err != nil {
		return nil, fault.Usagef("--on: %w", err)
	}

	names := nameset.NewSet(s.Names)
	for _, m := range machines {
		name := m.Name
		if m.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue {
			name = ""
		}
		matchesNames := len(s.Names) == 0 || names.Has(name, m.ID)
		isAvailable := !m.Deleted && !teamdir.IsQuarantined(m.Labels)
		if isAvailable && match(m.Labels) && matchesNames {
			chosen = append(chosen, m)
		}
	}

	slices.SortFunc(chosen, func(a, b teamdir.Machine) int { return nameset.CompareNatural(a.DisplayName(), b.DisplayName()) })
	return chosen, nil
}

// RestrictKeys restricts keys to the machines that match the scope now, and also returns those machines.
//
// The limit identifies each machine by a hash of its audience (wire.MachineTagFromAudience) rather than by name, because the depot
// can read the member list. A machine that has not joined has no known audience, and is left out.
func (s MachineScope) RestrictKeys(keys []wire.Signer, machines []teamdir.Machine) (limited []wire.Signer, chosen []teamdir.Machine, err error) {
	if slices.ContainsFunc(keys, func(key wire.Signer) bool { return !key.HasAllowlist() || key.IsViewOnly() }) {
		return nil, nil, fault.Usagef("--on needs --allow, --allow-script or --allow-fetch")
	}
	if chosen, err = s.Match(machines); err != nil {
		return nil, nil, err
	}

	for _, word := range s.Names {
		if found, _ := (MachineScope{Names: []string{word}}).Match(chosen); len(found) == 0 { // only a selector can cause an error
			return nil, nil, errNoMachineMatch(word)
		}
	}

	var tags []string
	for _, m := range chosen {
		if m.AudienceKey != "" {
			tags = append(tags, wire.MachineTagFromAudience(m.AudienceKey))
		}
	}

	if len(tags) == 0 {
		return nil, nil, errNoMachineMatch(cmp.Or(s.Selector, strings.Join(s.Names, " ")))
	}

	slices.Sort(tags)
	for _, key := range keys {
		key.Limits = new(*key.Limits)
		key.Limits.OnMachineTags = tags
		key.Limits.SourceSelector = s.Selector
		limited = append(limited, key)
	}

	return limited, chosen, nil
}

func errNoMachineMatch(what string) error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "--on: no machine that has joined the team matches %q", what).
		WithSteps(remedy.Fix("--on matches only names and labels that a user has signed; fleet team status lists those that differ from the plane's"))
}
