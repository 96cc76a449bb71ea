package command

import (
	"context"
	_ "embed"
	"io"
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
)

// All programs share these completion scripts. The placeholder PROGRAM is replaced with the program's name.
var (
	//go:embed shells/bash.sh
	bashScript string
	//go:embed shells/zsh
	zshScript string
	//go:embed shells/fish
	fishScript string
)

// CompletionScriptCommand returns the command that prints the completion script of a program. The script calls
// the hidden __complete command (see HiddenCompleteCommand).
func CompletionScriptCommand(group string) *Command {
	return &Command{
		Name:        "completion",
		HelpGroup:   group,
		ArgsUsage:   "SHELL",
		Summary:     "print the completion script for bash, zsh or fish",
		MinArgs:     1,
		MaxArgs:     1,
		SkipsConfig: true,
		Help:        "If you installed fleet from a package or with make install, your shell already finds the script. Otherwise, load the script in your shell's startup file.",
		Run: func(_ context.Context, c *Call) error {
			script, ok := map[string]string{"bash": bashScript, "zsh": zshScript, "fish": fishScript}[c.Arg(0)]
			if !ok {
				return fault.Usagef("SHELL must be bash, zsh or fish, not %q", c.Arg(0))
			}
			_, err := io.WriteString(c.Stdout.Raw(), strings.ReplaceAll(script, "PROGRAM", c.appName))
			return err
		},
	}
}

// HiddenCompleteCommand returns the hidden command that the completion scripts call. app() returns the
// program. The command has two forms:
//
//	__complete words WORD…     the words after the program's name up to the cursor, without quotes
//	__complete bash LINE TAIL  the line up to the cursor, and the suffix that bash will replace
//
// The first line of the output is "files" if the shell should complete local files, and otherwise
// "words". Each further line is a candidate. In the first form, a tab and a description follow the
// candidate, and the shell quotes it. In the second form, the line is the quoted replacement of TAIL.
func HiddenCompleteCommand(app func() *App, with Completer) *Command {
	return &Command{Name: "__complete", Summary: "complete a command line", Hidden: true, RunRaw: func(ctx context.Context, std IO, args []string) int {
		var words []string
		format := func(c Candidate) string {
			return c.Word + "\t" + printable.EscapeAndTruncate(c.Description, MaxLineWidth) + "\n"
		}
		switch {
		case len(args) > 1 && args[0] == "words":
			words = args[1:]
		case len(args) == 3 && args[0] == "bash" && strings.HasSuffix(args[1], args[2]):
			words, _ = splitLine(args[1])
			words = words[1:]
			kept, quote := splitLine(strings.TrimSuffix(args[1], args[2]))
			format = func(c Candidate) string { return quoteForBash(c.Word, kept[len(kept)-1], quote) }
		}

		if len(words) == 0 {
			return fault.Usage
		}

		c := app().complete(ctx, with, std, words)
		lines := []string{"words\n"}
		if c.completesFiles {
			lines[0] = "files\n"
		}

		for _, f := range c.candidates {
			lines = append(lines, format(f))
		}

		if _, err := io.WriteString(std.Stdout, strings.Join(lines, "")); err != nil {
			return fault.Failure
		}

		return fault.OK
	}}
}

// SplitWords splits a command line like a POSIX shell, but without expansions. "complete" is false if a quote is not closed.
func SplitWords(line string) (words []string, complete bool) {
	words, quote := splitLine(line + " ")
	return words[:len(words)-1], quote == 0
}

// splitLine splits a command line into words and removes the quotes, like a POSIX shell but without
// expansions. If the line ends with a space, the last word is empty. "quote" is the unclosed quotation mark,
// or 0 if all quotes are closed.
func splitLine(line string) (words []string, quote byte) {
	var word []byte
	begun := false
	for i := 0; i < len(line); i++ {
		switch b := line[i]; {
		case quote != '\'' && strings.HasPrefix(line[i:], "\\\n"):
			i++
			continue
		case quote == 0 && (b == ' ' || b == '\t' || b == '\n'):
			if begun {
				words, word, begun = append(words, string(word)), nil, false
			}
			continue
		case b == '\\' && backslashEscapes(quote, line[i+1:]):
			if i++; i < len(line) {
				word = append(word, line[i])
			}
		case quote == 0 && (b == '\'' || b == '"'):
			quote = b
		case quote != 0 && b == quote:
			quote = 0
		default:
			word = append(word, b)
		}

		begun = true
	}

	return append(words, string(word)), quote
}

// backslashEscapes reports whether a backslash before rest is an escape character. quote is the open quote, or 0.
func backslashEscapes(quote byte, rest string) bool {
	if quote == '"' {
		return rest != "" && strings.IndexByte("$`\"\\", rest[0]) >= 0
	}
	return quote == 0
}

// quoteForBash quotes a candidate for bash, which inserts the text unchanged. "kept" is the start of the word,
// which bash leaves in place. "quote" is the unclosed quotation mark in that part, if any. Inside quotes,
// readline adds and removes quotation marks by itself, so quoteForBash returns "" for a candidate that would need
// further quoting there.
func quoteForBash(candidate, kept string, quote byte) string {
	rest, ok := strings.CutPrefix(candidate, kept)
	switch {
	case !ok, quote == '\'' && strings.Contains(rest, "'"), quote == '"' && strings.ContainsAny(rest, `"$!`):
		return ""
	case quote != 0:
		return rest + "\n"
	}

	var b strings.Builder
	for _, r := range rest {
		if r < utf8.RuneSelf && !printable.IsShellSafe(r) {
			b.WriteByte('\\')
		}
		b.WriteRune(r)
	}

	return b.String() + "\n"
}
