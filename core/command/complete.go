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
//     offerable(), and is quoted before it enters the command line (see shells.go).

const (
	// completionTimeout is the timeout for computing completions after the Tab key is pressed.
	completionTimeout = time.Second
	// MaxCandidates limits the number of candidates for one word.
	MaxCandidates = 1000
	// maxCandidate limits the length of a candidate, in bytes.
	maxCandidate = 4096
)

// Candidate is a word that can replace the word at the cursor. If Word ends with a slash, a colon or
// an equals sign, the shell adds no space after it.
type Candidate struct{ Word, Description string }

// Slot describes the word at the cursor.
type Slot struct {
	Command string // the full name of the command, such as "file cat"
	Flag    string // the flag whose value is being completed; empty for an argument
	Name    string // the value's placeholder in the help, such as MACHINE or MACHINE…|SELECTOR
	Word    string // the text that the person has typed so far
}

// Takes reports whether s.Name, a list of alternatives separated by "|", includes any of the names.
func (s Slot) Takes(names ...string) bool {
	plain := strings.NewReplacer("[", "", "]", "", "…", "").Replace(s.Name)
	return slices.ContainsFunc(strings.Split(plain, "|"), func(n string) bool { return slices.Contains(names, n) })
}

// Completer finds the candidates that cannot be derived from the command table. Both functions are optional.
// Their results are filtered by the typed text afterwards.
type Completer struct {
	// Values returns the candidates for an argument or the value of a flag. c holds the flags and arguments
	// before the cursor. If "files" is true and no candidate matches, the shell completes local file names.
	Values func(ctx context.Context, c *Call, s Slot) (found []Candidate, files bool)
	// External completes the last word on the command line of an external command.
	External func(ctx context.Context, c *Call, name string, words []string) []Candidate
}

// completion is the result that is sent to the shell. If "files" is true, the shell completes local file names
// itself.
type completion struct {
	found []Candidate
	files bool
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
		c.found = slices.DeleteFunc(c.found, func(f Candidate) bool { return !offerable(f.Word, word) })
		slices.SortStableFunc(c.found, func(x, y Candidate) int { return strings.Compare(x.Word, y.Word) })
		c.found = slices.CompactFunc(c.found, func(x, y Candidate) bool { return x.Word == y.Word })
		if n := len(c.found); n > MaxCandidates {
			// The shell inserts the common prefix of all candidates. Keep the last candidate, so that
			// truncating the sorted list does not change that prefix.
			c.found = append(c.found[:MaxCandidates-1], c.found[n-1])
		}
		c.files = c.files && len(c.found) == 0
		return c
	}
}

// offerable reports whether a candidate continues the typed text and is safe in every shell. A candidate
// may start with a dash only if the person typed one, so that a name is never mistaken for a flag.
// Backslashes and back quotes are refused, because a shell removes one level of their quoting inside `…`.
func offerable(candidate, typed string) bool {
	return candidate != "" && len(candidate) <= maxCandidate && strings.HasPrefix(candidate, typed) &&
		(candidate[0] != '-' || typed != "") && utf8.ValidString(candidate) &&
		printable.Line(candidate) == candidate && !strings.ContainsAny(candidate, "\\`\t\n")
}

func (a *App) candidates(ctx context.Context, with Completer, std IO, before []string, word string) completion {
	inv, err := a.resolveInto(&invocation{flags: a.Flags, completing: true}, before)
	switch {
	case inv.lacksValue != nil:
		return a.flagValues(ctx, with, std, inv, inv.lacksValue, word)
	case err != nil || inv.topic != nil || len(inv.rest) > 0:
		return completion{}
	case inv.missing:
		c, err := a.call(ctx, inv, std)
		if err != nil || with.External == nil || len(inv.path) > 0 {
			return completion{}
		}
		return completion{with.External(ctx, c, inv.unknown, append(inv.raw[len(inv.normal):], word)), true}
	}

	flagsEnded := slices.Contains(before, "--")
	if strings.HasPrefix(word, "-") && !flagsEnded {
		return a.flagWords(ctx, with, std, inv, word)
	}

	if inv.leaf == nil {
		found := commandWords(a.topLevel())
		if !slices.Contains(before, "help") {
			return completion{found: append(found, Candidate{"help", "describe a command"})}
		}
		if a.ShortHelp {
			found = append(found, Candidate{allCommands, "list all commands"})
		}
		for _, t := range a.Topics {
			found = append(found, Candidate{t.Name, t.Summary})
		}
		return completion{found: found}
	}

	var c completion
	if !inv.help && !(inv.leaf.Rest == RestRequired && (flagsEnded || len(inv.args) >= inv.most())) {
		c = a.values(ctx, with, std, inv, Slot{Name: argumentName(inv.leaf, len(inv.args)), Word: word})
	}
	if len(inv.args) == 0 {
		c.found = append(c.found, commandWords(slices.Concat(inv.leaf.Sub, inv.leaf.Verbs))...)
	}

	return c
}

func commandWords(table []*Command) (found []Candidate) {
	for _, c := range table {
		if !c.Hidden {
			found = append(found, Candidate{c.Name, c.Summary})
		}
	}
	return found
}

// flagWords completes a word that starts with a dash: the name of a flag, or --name=value.
func (a *App) flagWords(ctx context.Context, with Completer, std IO, inv *invocation, word string) (c completion) {
	if name, value, ok := strings.Cut(word, "="); ok {
		if f := inv.flags.lookup(strings.TrimPrefix(name, "--")); f != nil {
			c = a.flagValues(ctx, with, std, inv, f, value)
		}
		for i := range c.found {
			c.found[i].Word = name + "=" + c.found[i].Word
		}
		return c
	}

	c.found = []Candidate{{"--help", "describe the command"}}
	for _, f := range inv.flags.shown() {
		_, usage := valueName(f)
		for _, name := range f.names() {
			c.found = append(c.found, Candidate{dashed(name), usage})
		}
	}

	return c
}

func (a *App) flagValues(ctx context.Context, with Completer, std IO, inv *invocation, f *Flag, word string) completion {
	name, usage := valueName(*f)
	c := a.values(ctx, with, std, inv, Slot{Flag: f.name, Name: name, Word: word})
	for _, allowed := range choices(f, usage) {
		c.found = append(c.found, Candidate{Word: allowed})
	}
	return c
}

// choices returns a flag's allowed values. For flags other than a Choice, it reads them from a phrase such as
// ": user or system" in the usage text.
func choices(f *Flag, usage string) []string {
	if f.kind == choiceFlag {
		return f.allowed
	}
	if m := regexp.MustCompile(`: ([\w-]+(?:, [\w-]+)*) or ([\w-]+)(?:;|$)`).FindStringSubmatch(usage); m != nil {
		return append(strings.Split(m[1], ", "), m[2])
	}
	return nil
}

func (a *App) values(ctx context.Context, with Completer, std IO, inv *invocation, s Slot) completion {
	local := completion{files: s.Takes("FILE", "DIR")}
	if with.Values == nil || s.Name == "" {
		return local
	}
	c, err := a.call(ctx, inv, std)
	if err != nil {
		return local
	}
	s.Command = fullName(inv.path)
	found, files := with.Values(ctx, c, s)
	return completion{found, files}
}

// argumentName returns the name of argument i in the usage line, or "" if there is no such argument.
func argumentName(c *Command, i int) string {
	if c.Max >= 0 && i >= c.Max {
		return ""
	}
	name := ""
	for at, word := range strings.Fields(c.Args) {
		if at > i || strings.Contains(name, "…") || strings.HasPrefix(strings.TrimPrefix(word, "["), "-") {
			break
		}
		name = word
	}
	return name
}
