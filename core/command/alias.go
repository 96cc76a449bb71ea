package command

import (
	"slices"
	"strings"
)

// This file accepts the spellings that users know from ssh, kubectl and docker. None of them appears in the help or in
// completion, and each applies only to a command line that would otherwise be an error.

// resolveAlias returns the command in the table that a word stands for (see App.Aliases), or nil. "line" is the whole command line,
// and "after" holds its words after the alias.
func (a *App) resolveAlias(inv *invocation, table []*Command, word string, line, after []string) *Command {
	if a.Aliases[word] == nil {
		return nil
	}
	if len(inv.commandPath) == 0 && findCommand(a.externalCommands(), word) != nil { // an external command takes precedence
		return nil
	}

	before := line[:len(line)-len(after)-1]
	var first *Command
	for _, name := range a.Aliases[word] {
		c := findCommand(table, name)
		if c == nil {
			continue
		}
		if a.isValidCommandLine(slices.Concat(before, []string{name}, after)) {
			return c
		}
		if first == nil {
			first = c
		}
	}

	return first
}

// isValidCommandLine reports whether a command line has only known flags, and not too many arguments.
func (a *App) isValidCommandLine(line []string) bool {
	inv, err := a.parseCommandLine(line)
	return err == nil && inv.leaf != nil && !inv.leaf.exceedsMaxArgs(len(inv.args))
}

// parseOutputFormatFlag parses "-o json" or "--output jsonl" at the start of args as --json or --jsonl. It returns the
// number of words consumed, which is 0 for any other flag, and for a command that uses -o for something else, such as an
// SSH option.
func (inv *invocation) parseOutputFormatFlag(args []string) int {
	if o := inv.acceptedFlags.lookup("o"); o != nil && o.name != "output" {
		return 0
	}

	format, words := "", 1
	switch word := args[0]; {
	case (word == "-o" || word == "--output") && len(args) > 1:
		format = args[1]
		words = 2
	case strings.HasPrefix(word, "--output="):
		format = strings.TrimPrefix(word, "--output=")
	case strings.HasPrefix(word, "-o"):
		format = strings.TrimPrefix(word[len("-o"):], "=")
	}

	f := inv.acceptedFlags.lookup(format)
	isJSONFormat := format == jsonFlag || format == jsonLinesFlag
	if f == nil || !isJSONFormat {
		return 0
	}

	inv.normalizedFlags = append(inv.normalizedFlags, "--"+f.name)
	inv.printsJSONErrors = true
	return words
}
