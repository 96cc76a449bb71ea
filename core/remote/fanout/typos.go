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
	"fleet.example/fleet/core/text/nameset"
)

// CheckSelector reports the labels, facts and releases of a filter that no machine has, and its near misses. A condition such as
// name!=web-1 would otherwise silently select every machine. "found" is the number of selected machines.
//
// An unknown label or fact is an error in strict mode, and otherwise a warning. --ignore-missing accepts it, unless it is a near
// miss. An unknown release is always a warning, because it may be on its way.
func CheckSelector(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) error {
	if err := checkKeys(ctx, c, client, f, found, IgnoresMissing(c)); err != nil {
		return err
	}
	if err := checkFilterValues(ctx, c, client, f, found, IgnoresMissing(c)); err != nil {
		return err
	}
	return checkExceptedNames(ctx, c, client, f)
}

// unknownKey describes a key that no machine has.
type unknownKey struct {
	message    string
	isNearMiss bool
}

// checkKeys is the part of CheckSelector that concerns keys.
func checkKeys(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int, ignoresMissing bool) error {
	facts, _ := wire.ParseFactConditions(f.Facts) // FilterFromFlags has checked both
	releases, _ := wire.ParseReleaseConditions(f.Releases)
	badLabels, labelsErr := unknownLabels(ctx, client, f.Selector, found)
	badFacts, factsErr := unknownKeys(ctx, client, "fact", keysToVerify(facts, found), func(m wire.Machine) []string {
		return slices.Collect(maps.Keys(m.Facts))
	})
	problems := slices.DeleteFunc(slices.Concat(badLabels, badFacts), func(p unknownKey) bool { return ignoresMissing && !p.isNearMiss })
	if err := cmp.Or(labelsErr, factsErr); err != nil && c.Strict {
		return fmt.Errorf("cannot check the selector's keys: %w", err)
	}

	if len(problems) > 0 && c.Strict {
		return problems[0].asError()
	}

	badReleases, _ := unknownKeys(ctx, client, "release", keysToVerify(releases, found), func(m wire.Machine) (names []string) {
		for _, r := range m.Releases {
			names = append(names, r.Name)
		}
		return names
	})

	for _, problem := range slices.Concat(problems, badReleases) {
		c.Notef("warning: %s", problem.message)
	}

	return nil
}

// RequireKnownKeys returns the error of CheckSelector for an unknown key, for a command that must fail before it knows its machines.
func RequireKnownKeys(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) error {
	if !c.Strict {
		return nil
	}
	f.Releases = ""
	return checkKeys(ctx, c, client, f, 0, IgnoresMissing(c))
}

// WarnOfTypos is CheckSelector for a list, which has passed RequireKnownKeys. It only warns, even in strict mode.
func WarnOfTypos(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) error {
	lenient := *c
	lenient.Strict = false
	return CheckSelector(ctx, &lenient, client, f, found)
}

// CheckReleaseSelection is CheckSelector for a release, which selects its machines by their signed entries.
func CheckReleaseSelection(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) error {
	if err := RequireKnownKeys(ctx, c, client, f); err != nil {
		return err
	}
	if err := checkConditions(ctx, c, client, valueConditions(f, true), f); err != nil {
		return err
	}
	return checkExceptedNames(ctx, c, client, f)
}

const codeUnknownKey = "unknown_key"

func (k unknownKey) asError() error {
	err := fault.New(fault.NotFound, codeUnknownKey, "%s", k.message)
	if k.isNearMiss {
		return err.WithHint(spellingHint)
	}
	return err.WithHint("if the key is correct, add --ignore-missing")
}

// keysToVerify returns the keys of the conditions, without those that a selected machine must have.
func keysToVerify(conditions wire.Selector, found int) (keys []string) {
	for _, term := range conditions {
		if found == 0 || term.Negated {
			keys = append(keys, term.Key)
		}
	}
	return keys
}

var errAllKeysSeen = errors.New("each key was seen on a machine")

// unknownKeys describes the keys that no machine has. It reads machines until it has seen each key, because the plane
// indexes only labels.
func unknownKeys(
	ctx context.Context, client *planeclient.Client, kind string, keys []string, keysOf func(wire.Machine) []string,
) (problems []unknownKey, err error) {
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
		problems = append(problems, describeUnknownKey(kind, key, examples))
	}

	return problems, nil
}

func describeUnknownKey(kind, key string, known []string) unknownKey {
	similar := slices.DeleteFunc(slices.Clone(known), func(other string) bool { return !nameset.IsSimilarKey(key, other) })
	problem := unknownKey{"no machine has the " + kind + " " + key, len(similar) > 0}
	if !problem.isNearMiss {
		similar = command.Nearest(key, known)
	}
	if len(similar) > 0 {
		problem.message += "; did you mean " + strings.Join(similar, " or ") + "?"
	}
	return problem
}

// labelTerms returns one term for each condition of a selector. Other code reports a malformed one.
func labelTerms(selector string) wire.Selector {
	plain, sets, _ := wire.SplitSelector(selector)
	terms, _ := wire.ParseSelector(plain)
	for _, set := range sets {
		terms = append(terms, wire.SelectorTerm{Key: set.Key, Negated: set.Negated})
	}
	return terms
}

// unknownLabels describes the keys of a selector that no machine has.
func unknownLabels(ctx context.Context, client *planeclient.Client, selector string, found int) (problems []unknownKey, err error) {
	terms := slices.DeleteFunc(labelTerms(selector), func(t wire.SelectorTerm) bool { return found > 0 && !t.Negated }) // a selected machine has the key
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

func describeUnknownLabel(term wire.SelectorTerm, known []string) unknownKey {
	var advice string
	switch {
	case slices.Contains(known, "group."+term.Key):
		advice = "did you mean group." + term.Key + "?"
	case term.Key == "name" && term.Negated:
		advice = "to exclude a machine by name, use --except"
	case term.Key == "name":
		advice = "pass machine names as arguments"
	default:
		return describeUnknownKey("label", term.Key, known)
	}

	return unknownKey{"no machine has the label " + term.Key + "; " + advice, true}
}
