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

// CheckSelectorTypos reports the labels, facts and releases of a filter that no machine has, and its near misses. A
// condition such as name!=web-1 would otherwise silently select every machine. "found" is the number of selected machines.
//
// An unknown label or fact is an error in strict mode, and otherwise a warning. --ignore-missing accepts it, unless it is a near
// miss. An unknown release is always a warning, because it may be on its way.
func CheckSelectorTypos(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) error {
	if err := checkUnknownKeys(ctx, c, client, f, found, HasIgnoreMissingFlag(c)); err != nil {
		return err
	}
	if err := checkValueTypos(ctx, c, client, f, found, HasIgnoreMissingFlag(c)); err != nil {
		return err
	}
	return checkExceptTypos(ctx, c, client, f)
}

// unknownKey describes a key that no machine has.
type unknownKey struct {
	message    string
	isNearMiss bool
}

// checkUnknownKeys is the part of CheckSelectorTypos that concerns keys.
func checkUnknownKeys(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int, ignoresMissing bool) error {
	facts, _ := wire.ParseFactConditions(f.FactConditions) // FilterFromFlags has checked both
	releases, _ := wire.ParseReleaseConditions(f.ReleaseConditions)
	badLabels, labelsErr := findUnknownLabelKeys(ctx, client, f.LabelSelector, found)
	badFacts, factsErr := findUnknownKeys(ctx, client, "fact", keysToVerify(facts, found), func(m wire.Machine) []string {
		return slices.Collect(maps.Keys(m.Facts))
	})
	problems := slices.DeleteFunc(slices.Concat(badLabels, badFacts), func(p unknownKey) bool { return ignoresMissing && !p.isNearMiss })
	if err := cmp.Or(labelsErr, factsErr); err != nil && c.Strict {
		return fmt.Errorf("cannot check the selector's keys: %w", err)
	}

	if len(problems) > 0 && c.Strict {
		return problems[0].asError()
	}

	badReleases, _ := findUnknownKeys(ctx, client, "release", keysToVerify(releases, found), func(m wire.Machine) (names []string) {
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

// RequireKnownKeysIfStrict returns the error of CheckSelectorTypos for an unknown key, for a command that must fail before
// it knows its machines.
func RequireKnownKeysIfStrict(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) error {
	if !c.Strict {
		return nil
	}
	f.ReleaseConditions = ""
	return checkUnknownKeys(ctx, c, client, f, 0, HasIgnoreMissingFlag(c))
}

// WarnOfTypos is CheckSelectorTypos for a list, which has passed RequireKnownKeysIfStrict. It only warns, even in strict mode.
func WarnOfTypos(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) error {
	lenient := *c
	lenient.Strict = false
	return CheckSelectorTypos(ctx, &lenient, client, f, found)
}

// CheckReleaseSelectorTypos is CheckSelectorTypos for a release, which selects its machines by their signed entries.
func CheckReleaseSelectorTypos(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) error {
	if err := RequireKnownKeysIfStrict(ctx, c, client, f); err != nil {
		return err
	}
	if err := checkNearMisses(ctx, c, client, labelAndFactConditions(f, true), f); err != nil {
		return err
	}
	return checkExceptTypos(ctx, c, client, f)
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

// findUnknownKeys describes the keys that no machine has. It reads machines until it has seen each key, because the plane
// indexes only labels.
func findUnknownKeys(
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
	similar := slices.DeleteFunc(slices.Clone(known), func(other string) bool { return !nameset.IsSimilarLabelKey(key, other) })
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
	plain, sets, _ := wire.SplitLabelSets(selector)
	terms, _ := wire.ParseSelector(plain)
	for _, set := range sets {
		terms = append(terms, wire.SelectorTerm{Key: set.Key, Negated: set.Negated})
	}
	return terms
}

// findUnknownLabelKeys describes the keys of a selector that no machine has.
func findUnknownLabelKeys(ctx context.Context, client *planeclient.Client, selector string, found int) (problems []unknownKey, err error) {
	terms := slices.DeleteFunc(labelTerms(selector), func(t wire.SelectorTerm) bool { return found > 0 && !t.Negated }) // a selected machine has the key
	if len(terms) == 0 {
		return nil, nil
	}

	all, err := client.CompleteLabels(ctx, "")
	if err != nil {
		return nil, err
	}

	for _, term := range terms {
		keys := all
		if all.More {
			if keys, err = client.CompleteLabels(ctx, term.Key); err != nil {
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
