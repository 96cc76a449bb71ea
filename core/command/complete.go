package command

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"fleet.example/fleet/core/text/printable"
)

// This file implements shell completion. Command and flag names come from the command table, so new ones are
// completed without extra code.
//
// The invariants:
//
//   - Completion runs no command, prints no error, and ends within completionTimeout.
//   - A candidate is data. Machines and planes choose some candidates, so every candidate passes
//     isOfferable(), and is quoted before it enters the command line (see shells.go).

const (
	// completionTimeout is the timeout for computing completions after the Tab key is pressed.
	completionTimeout = time.Second
	// MaxCandidates limits the number of candidates for one word.
	MaxCandidates = 1000
	// maxCandidateBytes limits the length of a candidate, in bytes.
	maxCandidateBytes = 4096
)

// Candidate is a word that can replace the word at the cursor. If Word ends with a slash, a colon or
// an equals sign, the shell adds no space after it.
type Candidate struct{ Word, Description string }

// CompletionSlot describes the word at the cursor.
type CompletionSlot struct {
	Command     string // the full name of the command, such as "file cat"
	Flag        string // the flag whose value is being completed; empty for an argument
	Placeholder string // the value's placeholder in the help, such as MACHINE or MACHINE…|SELECTOR
	TypedPrefix string // the text that the person has typed so far
}

// PlaceholderIncludesAny reports whether s.Placeholder, a list of alternatives separated by "|", includes any of the names.
func (s CompletionSlot) PlaceholderIncludesAny(names ...string) bool {
	plain := strings.NewReplacer("[", "", "]", "", "…", "").Replace(s.Placeholder)
	return slices.ContainsFunc(strings.Split(plain, "|"), func(n string) bool { return slices.Contains(names, n) })
}

// Completer finds the candidates that cannot be derived from the command table. Both functions are optional.
// Their results are filtered by the typed text afterwards.
type Completer struct {
	// CompleteValue returns the candidates for an argument or the value of a flag. c holds the flags and arguments
	// before the cursor. If "files" is true and no candidate matches, the shell completes local file names.
	CompleteValue func(ctx context.Context, c *Call, s CompletionSlot) (found []Candidate, files bool)
	// CompleteExternal completes the last word on the command line of an external command.
	CompleteExternal func(ctx context.Context, c *Call, name string, words []string) []Candidate
}

// completion is the result that is sent to the shell. If completesFiles is true, the shell completes local file names
// itself.
type completion struct {
	candidates     []Candidate
	completesFiles bool
}

// complete returns the candidates for the last word. "words" does not include the program's name.
func (a *App) complete(ctx context.Context, with Completer, std IO, words []string) completion {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()

	std.Stdin, std.Stdout, std.Stderr = strings.NewReader(""), io.Discard, io.Discard
	before, word := words[:len(words)-1], words[len(words)-1]
	answer := make(chan completion, 1)

	// Use a goroutine, because some reads, such as from a hung network file system, cannot be canceled. A stuck
	// goroutine is abandoned.
	go func() { answer <- a.candidates(ctx, with, std, before, word) }()
	select {
	case <-ctx.Done():
		return completion{}
	case c := <-answer:
		c.candidates = slices.DeleteFunc(c.candidates, func(f Candidate) bool { return !isOfferable(f.Word, word) })
		slices.SortStableFunc(c.candidates, func(x, y Candidate) int { return strings.Compare(x.Word, y.Word) })
		c.candidates = slices.CompactFunc(c.candidates, func(x, y Candidate) bool { return x.Word == y.Word })
		if n := len(c.candidates); n > MaxCandidates {
			// The shell inserts the common prefix of all candidates. Keep the last candidate, so that
			// truncating the sorted list does not change that prefix.
			c.candidates = append(c.candidates[:MaxCandidates-1], c.candidates[n-1])
		}
		c.completesFiles = c.completesFiles && len(c.candidates) == 0
		return c
	}
}

// isOfferable reports whether a candidate continues the typed text and is safe in every shell. A candidate
// may start with a dash only if the person typed one, so that a name is never mistaken for a flag.
// Backslashes and back quotes are refused, because a shell removes one level of their quoting inside `…`.
func isOfferable(candidate, typed string) bool {
	if candidate == "" || len(candidate) > maxCandidateBytes {
		return false
	}
	if typed == "" && candidate[0] == '-' { // the user has not asked for a flag
		return false
	}
	return strings.HasPrefix(candidate, typed) && isSafeForShell(candidate)
}

func isSafeForShell(candidate string) bool {
	isPrintable := utf8.ValidString(candidate) && printable.Line(candidate) == candidate
	return isPrintable && !strings.ContainsAny(candidate, "\\`\t\n")
}

func (a *App) candidates(ctx context.Context, with Completer, std IO, before []string, word string) completion {
	inv, err := a.parseCommandLineInto(&invocation{acceptedFlags: a.GlobalFlags, completing: true}, before)
	switch {
	case inv.flagMissingValue != nil:
		return a.completeFlagValue(ctx, with, std, inv, inv.flagMissingValue, word)
	case err != nil || inv.topic != nil || len(inv.remoteCommand) > 0:
		return completion{}
	case inv.isUnknownCommand:
		c, err := a.newCall(ctx, inv, std)
		if err != nil || with.CompleteExternal == nil || len(inv.commandPath) > 0 {
			return completion{}
		}
		return completion{with.CompleteExternal(ctx, c, inv.unknownName, append(inv.rawArgs[len(inv.normalizedFlags):], word)), true}
	}

	flagsEnded := slices.Contains(before, "--")
	if strings.HasPrefix(word, "-") && !flagsEnded {
		return a.completeFlag(ctx, with, std, inv, word)
	}

	if inv.leaf == nil {
		found := commandCandidates(a.topLevelCommands())
		if !slices.Contains(before, "help") {
			return completion{candidates: append(found, Candidate{"help", "describe a command"})}
		}
		if a.HelpListsOnlyBasic {
			found = append(found, Candidate{helpAllArg, "list all commands"})
		}
		for _, t := range a.HelpTopics {
			found = append(found, Candidate{t.Name, t.Summary})
		}
		return completion{candidates: found}
	}

	var c completion
	isInRemoteCommand := inv.leaf.RestMode == RestRequired && (flagsEnded || len(inv.args) >= inv.maxArgs())
	if !inv.wantsHelp && !isInRemoteCommand {
		c = a.completeValue(ctx, with, std, inv, CompletionSlot{Placeholder: argumentName(inv.leaf, len(inv.args)), TypedPrefix: word})
	}
	if len(inv.args) == 0 {
		c.candidates = append(c.candidates, commandCandidates(slices.Concat(inv.leaf.Sub, inv.leaf.OptionalSub))...)
	}

	return c
}

func commandCandidates(table []*Command) (found []Candidate) {
	for _, c := range table {
		if !c.Hidden {
			found = append(found, Candidate{c.Name, c.Summary})
		}
	}
	return found
}

// completeFlag completes a word that starts with a dash: the name of a flag, or --name=value.
func (a *App) completeFlag(ctx context.Context, with Completer, std IO, inv *invocation, word string) (c completion) {
	if name, value, ok := strings.Cut(word, "="); ok {
		if f := inv.acceptedFlags.lookup(strings.TrimPrefix(name, "--")); f != nil {
			c = a.completeFlagValue(ctx, with, std, inv, f, value)
		}
		for i := range c.candidates {
			c.candidates[i].Word = name + "=" + c.candidates[i].Word
		}
		return c
	}

	c.candidates = []Candidate{{"--help", "describe the command"}}
	for _, f := range inv.acceptedFlags.visible() {
		_, usage := placeholderAndUsage(f)
		for _, name := range f.names() {
			c.candidates = append(c.candidates, Candidate{dashed(name), usage})
		}
	}

	return c
}

func (a *App) completeFlagValue(ctx context.Context, with Completer, std IO, inv *invocation, f *Flag, word string) completion {
	name, usage := placeholderAndUsage(*f)
	c := a.completeValue(ctx, with, std, inv, CompletionSlot{Flag: f.name, Placeholder: name, TypedPrefix: word})
	for _, allowed := range allowedValues(f, usage) {
		c.candidates = append(c.candidates, Candidate{Word: allowed})
	}
	return c
}

// allowedValues returns a flag's allowed values. For flags other than a Choice, it reads them from a phrase such as
// ": user or system" in the usage text.
func allowedValues(f *Flag, usage string) []string {
	if f.kind == choiceFlag {
		return f.allowed
	}
	if m := regexp.MustCompile(`: ([\w-]+(?:, [\w-]+)*) or ([\w-]+)(?:;|$)`).FindStringSubmatch(usage); m != nil {
		return append(strings.Split(m[1], ", "), m[2])
	}
	return nil
}

func (a *App) completeValue(ctx context.Context, with Completer, std IO, inv *invocation, s CompletionSlot) completion {
	local := completion{completesFiles: s.PlaceholderIncludesAny("FILE", "DIR")}
	if with.CompleteValue == nil || s.Placeholder == "" {
		return local
	}
	c, err := a.newCall(ctx, inv, std)
	if err != nil {
		return local
	}
	s.Command = fullName(inv.commandPath)
	found, files := with.CompleteValue(ctx, c, s)
	return completion{found, files}
}

// argumentName returns the name of argument i in the usage line, or "" if there is no such argument.
func argumentName(c *Command, i int) string {
	if c.MaxArgs >= 0 && i >= c.MaxArgs {
		return ""
	}
	name := ""
	for at, word := range strings.Fields(c.ArgsUsage) {
		if at > i || strings.Contains(name, "…") || strings.HasPrefix(strings.TrimPrefix(word, "["), "-") {
			break
		}
		name = word
	}
	return name
}
