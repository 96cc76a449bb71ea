package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// examplesOf returns a command's examples. A group without its own examples gets the first example from each
// subcommand.
func (a *App) examplesOf(path []*Command) (examples []string) {
	if _, section, ok := strings.Cut("\n"+a.Examples, "\n== "+fullName(path)+"\n"); ok {
		section, _, _ = strings.Cut(section, "\n== ")
		for _, e := range strings.Split("\n"+strings.TrimSpace(section), "\n# ")[1:] {
			examples = append(examples, "# "+e)
		}
		return examples
	}

	for _, sub := range path[len(path)-1].Sub {
		if isAdvanced(sub) {
			continue
		}
		all := a.examplesOf(append(slices.Clip(path), sub))
		examples = append(examples, all[:min(1, len(all))]...)
	}

	return examples
}

// walkVisibleCommands calls visit() for every command that is not hidden. "path" holds the parent groups, then the command.
func walkVisibleCommands(table, above []*Command, visit func(path []*Command)) {
	for _, c := range table {
		if !c.Hidden {
			path := append(slices.Clip(above), c)
			visit(path)
			walkVisibleCommands(slices.Concat(c.Sub, c.OptionalSub), path, visit)
		}
	}
}

// CheckExamples verifies that every command has an example, and that every example has valid flags and the
// right number of arguments. It does not run the examples.
func (a *App) CheckExamples(ctx context.Context) error {
	a = a.withoutExternal()
	var problems []error
	names := map[string]bool{}

	walkVisibleCommands(a.Commands, nil, func(path []*Command) {
		name, called := fullName(path), false
		names[name] = true
		for _, example := range a.examplesOf(path) {
			for _, args := range a.invocationsIn(example) {
				inv, err := a.parseAndValidate(ctx, args)
				if err != nil {
					problems = append(problems, fmt.Errorf("%s %s: %w", a.Name, Quote(args...), err))
				}
				called = called || slices.Contains(inv.commandPath, path[len(path)-1])
			}
		}

		if !called {
			problems = append(problems, fmt.Errorf("%s %s has no example", a.Name, name))
		}
	})

	for line := range strings.SplitSeq(a.Examples, "\n") {
		if name, ok := strings.CutPrefix(line, "== "); ok && !names[name] {
			problems = append(problems, fmt.Errorf("%s has examples for %q, but no such command", a.Name, name))
		}
	}

	return errors.Join(problems...)
}

// invocationsIn returns the arguments of each invocation of this program in an example. An invocation can start at
// the beginning of a line or after a pipe.
func (a *App) invocationsIn(example string) (calls [][]string) {
	for line := range strings.SplitSeq(strings.ReplaceAll(example, "\\\n", ""), "\n") {
		words, _ := splitLine(line)
		for i, word := range words {
			beginsCommand := i == 0 || words[i-1] == "|"
			if word != a.Name || !beginsCommand {
				continue
			}
			args := words[i+1:]
			if end := slices.IndexFunc(args, func(w string) bool { return w == "|" || w == "<" || w == ">" }); end >= 0 {
				args = args[:end]
			}
			calls = append(calls, args)
		}
	}

	return calls
}

// CheckArgs returns the usage error for a command line with these arguments, or nil. It does not run the command.
func (a *App) CheckArgs(ctx context.Context, args []string) error {
	_, err := a.withoutExternal().parseAndValidate(ctx, args)
	return err
}

// parseAndValidate parses a command line, and returns the usage error that the program would print.
func (a *App) parseAndValidate(ctx context.Context, args []string) (*invocation, error) {
	inv, err := a.parseCommandLine(args)
	switch {
	case err != nil:
		return inv, err
	case inv.isUnknownCommand:
		return inv, a.unknownCommandError(inv)
	case inv.wantsHelp || inv.leaf.RunRaw != nil:
		return inv, nil
	}
	_, err = a.newValidatedCall(ctx, inv, IO{})
	return inv, err
}
