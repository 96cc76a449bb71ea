package fanout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// NoteSelector warns about the labels, facts and releases of a filter that no machine has. A condition such as name!=web-1 would
// otherwise select every machine without a word. "found" is the number of selected machines.
func NoteSelector(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) {
	noteUnknownLabels(ctx, c, client, f, found)
	facts, _ := wire.ParseFactConditions(f.Facts) // Filter has checked both
	releases, _ := wire.ParseReleaseConditions(f.Releases)
	noteUnknownKeys(ctx, c, client, "fact", doubtfulKeys(facts, found), func(m wire.Machine) []string {
		return slices.Collect(maps.Keys(m.Facts))
	})
	noteUnknownKeys(ctx, c, client, "release", doubtfulKeys(releases, found), func(m wire.Machine) (names []string) {
		for _, r := range m.Releases {
			names = append(names, r.Name)
		}
		return names
	})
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

// noteUnknownKeys reads machines until it has seen each key. The plane has an index only of labels.
func noteUnknownKeys(ctx context.Context, c *command.Call, client *planeclient.Client, kind string, keys []string, keysOf func(wire.Machine) []string) {
	if len(keys) == 0 {
		return
	}
	var examples []string
	_, err := client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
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
	if err != nil {
		return // the warning is only a help
	}
	slices.Sort(examples)
	for _, key := range keys {
		c.Notef("warning: no machine has the %s %s%s", kind, key, similarKeys(key, examples))
	}
}

// similarKeys ends a warning about an unknown key.
func similarKeys(key string, known []string) string {
	if near := command.Nearest(key, known); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return ""
}

func noteUnknownLabels(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter, found int) {
	plain, sets, _ := wire.SplitSelector(f.Selector) // Filter has checked it
	terms, _ := wire.ParseSelector(plain)
	for _, set := range sets {
		terms = append(terms, wire.SelectorTerm{Key: set.Key, Not: set.Not})
	}
	terms = slices.DeleteFunc(terms, func(t wire.SelectorTerm) bool { return found > 0 && !t.Not }) // a selected machine has the key
	if len(terms) == 0 {
		return
	}
	keys, err := client.Labels(ctx, "")
	if err != nil || keys.More {
		return // the warning is only a help
	}
	for _, term := range terms {
		if slices.Contains(keys.Words, term.Key) {
			continue
		}
		advice := similarKeys(term.Key, keys.Words)
		switch {
		case slices.Contains(keys.Words, "group."+term.Key):
			advice = "; did you mean group." + term.Key + "?"
		case term.Key == "name" && term.Not:
			advice = "; to leave out a machine by its name, use --except"
		case term.Key == "name":
			advice = "; give names as arguments"
		}
		c.Notef("warning: no machine has the label %s%s", term.Key, advice)
	}
}
