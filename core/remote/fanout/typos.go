package fanout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// CheckSelector reports the labels, facts and releases of a filter that no machine has. A condition such as name!=web-1
// would otherwise silently select every machine. "found" is the number of selected machines.
//
// An unknown label or fact is an error in strict mode, and otherwise a warning. An unknown release is always a warning,
// because it may be on its way.
func CheckSelector(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) error {
	facts, _ := wire.ParseFactConditions(f.Facts) // Filter has checked both
	releases, _ := wire.ParseReleaseConditions(f.Releases)
	badLabels, labelsErr := unknownLabels(ctx, client, f.Selector, found)
	badFacts, factsErr := unknownKeys(ctx, client, "fact", doubtfulKeys(facts, found), func(m wire.Machine) []string {
		return slices.Collect(maps.Keys(m.Facts))
	})
	problems := slices.Concat(badLabels, badFacts)
	if err := cmp.Or(labelsErr, factsErr); err != nil && c.Strict {
		return fmt.Errorf("cannot check the selector's keys: %w", err)
	}
	if len(problems) > 0 && c.Strict {
		return errUnknownKey(problems[0])
	}
	badReleases, _ := unknownKeys(ctx, client, "release", doubtfulKeys(releases, found), func(m wire.Machine) (names []string) {
		for _, r := range m.Releases {
			names = append(names, r.Name)
		}
		return names
	})
	for _, problem := range slices.Concat(problems, badReleases) {
		c.Notef("warning: %s", problem)
	}
	return nil
}

// RequireKnownKeys is the strict part of CheckSelector, for a command that must fail before it knows its machines.
func RequireKnownKeys(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) error {
	if !c.Strict {
		return nil
	}
	f.Releases = ""
	return CheckSelector(ctx, c, client, f, 0)
}

func errUnknownKey(problem string) error {
	return fault.New(fault.NotFound, "unknown_key", "%s", problem).WithHint("if the key is correct, add --strict=false to this command")
}

// doubtfulKeys returns the keys of the conditions, without those that a selected machine must have.
func doubtfulKeys(conditions wire.Selector, found int) (keys []string) {
	for _, term := range conditions {
		if found == 0 || term.Not {
			keys = append(keys, term.Key)
		}
	}
	return keys
}

var errAllKeysSeen = errors.New("each key was seen on a machine")

// unknownKeys describes the keys that no machine has. It reads machines until it has seen each key, because the plane
// indexes only labels.
func unknownKeys(ctx context.Context, client *planeclient.Client, kind string, keys []string, keysOf func(wire.Machine) []string) (problems []string, err error) {
	if len(keys) == 0 {
		return nil, nil
	}
	var examples []string
	_, err = client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
		has := keysOf(m)
		if len(has) > len(examples) {
			examples = has
		}
		keys = slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(has, key) })
		if len(keys) == 0 {
			return errAllKeysSeen
		}
		return nil
	})
	if err != nil && len(keys) > 0 {
		return nil, err
	}
	slices.Sort(examples)
	for _, key := range keys {
		problems = append(problems, fmt.Sprintf("no machine has the %s %s%s", kind, key, similarKeys(key, examples)))
	}
	return problems, nil
}

// similarKeys ends a message about an unknown key.
func similarKeys(key string, known []string) string {
	if near := command.Nearest(key, known); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return ""
}

// labelTerms returns one term for each condition of a selector. Other code reports a malformed one.
func labelTerms(selector string) wire.Selector {
	plain, sets, _ := wire.SplitSelector(selector)
	terms, _ := wire.ParseSelector(plain)
	for _, set := range sets {
		terms = append(terms, wire.SelectorTerm{Key: set.Key, Not: set.Not})
	}
	return terms
}

// unknownLabels describes the keys of a selector that no machine has.
func unknownLabels(ctx context.Context, client *planeclient.Client, selector string, found int) (problems []string, err error) {
	terms := slices.DeleteFunc(labelTerms(selector), func(t wire.SelectorTerm) bool { return found > 0 && !t.Not }) // a selected machine has the key
	if len(terms) == 0 {
		return nil, nil
	}
	all, err := client.Labels(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, term := range terms {
		keys := all
		if all.More {
			if keys, err = client.Labels(ctx, term.Key); err != nil {
				return nil, err
			}
		}
		if !slices.Contains(keys.Words, term.Key) {
			problems = append(problems, describeUnknownLabel(term, all.Words))
		}
	}
	return problems, nil
}

func describeUnknownLabel(term wire.SelectorTerm, known []string) string {
	advice := similarKeys(term.Key, known)
	switch {
	case slices.Contains(known, "group."+term.Key):
		advice = "; did you mean group." + term.Key + "?"
	case term.Key == "name" && term.Not:
		advice = "; to exclude a machine by name, use --except"
	case term.Key == "name":
		advice = "; pass machine names as arguments"
	}
	return "no machine has the label " + term.Key + advice
}
