package command

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// completing returns a program whose values come from the given function.
func completing(values func(*Call, CompletionSlot) []string) *App {
	a := &App{Name: "p", GlobalFlags: Flags{String(new(string), "plane", "", "")}, HelpTopics: []Topic{{Name: "codes", Text: "x"}}}
	a.Commands = []*Command{
		{Name: "run", ArgsUsage: "MACHINE -- CMD…", MaxArgs: 1, RestMode: RestRequired, Flags: Flags{
			Bool(new(bool), "t", ""), Bool(new(bool), "secret", "").Hidden(), String(new(string), "w", "", "a `PLACE`"),
			String(new(string), "scope", "", "the scope: user or system"), Int(new(int), "n", 0, ""), Choice(new(string), "when", "", "", "now", "never")}},
		{Name: "group", Sub: []*Command{{Name: "add", ArgsUsage: "NAME FILE…", MinArgs: 1, MaxArgs: -1}}},
		HiddenCompleteCommand(func() *App { return a }, Completer{CompleteValue: func(_ context.Context, c *Call, s CompletionSlot) (found []Candidate, files bool) {
			for _, v := range values(c, s) {
				found = append(found, Candidate{v, "two\nlines"})
			}
			return found, s.PlaceholderIncludesAny("FILE")
		}}),
	}

	return a
}

func answerOf(a *App, args ...string) string {
	var out strings.Builder
	a.Main(append([]string{"p", "__complete"}, args...), IO{Stdout: &out, Stderr: &out})
	return out.String()
}

func TestCompletionFollowsTheTable(t *testing.T) {
	for line, want := range map[string]string{
		"": "words group help run", "help ": "words codes group run", "help group ": "words add", "help run ": "words", "group ": "words add",
		"--plane x run ": "words MACHINE@x", "run box ": "words", "run box -- -": "words", "run box -tw ": "words PLACE@box",
		"run --s": "words --scope", "run --scope ": "words system user", "run --when=ne": "words --when=never",
		"group add a b ": "files", "run --nothing ": "words", "nothing ": "words",
	} {
		a := completing(func(c *Call, s CompletionSlot) []string {
			if s.PlaceholderIncludesAny("MACHINE", "PLACE") {
				var plane string
				c.Bind(Flags{String(&plane, "plane", "", "")})
				return []string{s.Placeholder + "@" + plane + c.Arg(0)}
			}
			return nil
		})

		got := answerOf(a, "bash", "p "+line, line[strings.LastIndex(line, " ")+1:])
		if got = strings.Join(strings.Fields(got), " "); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

func TestCompletionLeavesOutDangerousNames(t *testing.T) {
	a := completing(func(*Call, CompletionSlot) []string {
		return []string{"a\nb", "a\tb", "\x1b[2J", "\u202e", "\xff", "--all", "`id`", `a\`, "", strings.Repeat("x", maxCandidateBytes+1), "good"}
	})
	if got := answerOf(a, "words", "run", ""); !strings.HasPrefix(got, "words\ngood\t") || strings.Count(got, "\n") != 2 {
		t.Errorf("got %q", got)
	}
}

func TestShortenedListKeepsItsCommonStart(t *testing.T) {
	names := []string{"z"}
	for i := range 2 * MaxCandidates {
		names = append(names, fmt.Sprint("a", i))
	}
	got := answerOf(completing(func(*Call, CompletionSlot) []string { return names }), "bash", "p run ", "")
	if strings.Count(got, "\n") != 1+MaxCandidates || !strings.HasSuffix(got, "\nz\n") {
		t.Errorf("got %q", got)
	}
}

func TestCompletionDoesNotWaitForAStuckSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck, began := make(chan []string), time.Now()
		defer close(stuck)
		got := answerOf(completing(func(*Call, CompletionSlot) []string { return <-stuck }), "words", "run", "")
		if got != "words\n" || time.Since(began) != completionTimeout {
			t.Errorf("got %q after %s", got, time.Since(began))
		}
	})
}

// FuzzCompletion checks that no line crashes the completion, and that a quoted name stays one word.
func FuzzCompletion(f *testing.F) {
	for _, seed := range []string{"a b", "$(id)", `it's "x"`, "run -tw", "run --when=", "help ", "x\\", "'", "__complete words ", "-- "} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		answerOf(completing(func(*Call, CompletionSlot) []string { return []string{text} }), "bash", "p "+text, "")
		for open, quote := range map[string]byte{"": 0, "'": '\'', `"`: '"'} {
			line := strings.TrimSuffix(quoteForBash(text, "", quote), "\n")
			if line == "" || !isOfferable(text, "") {
				continue
			}
			if words, left := splitLine(open + line + open); left != 0 || !slices.Equal(words, []string{text}) {
				t.Errorf("%q is inserted as %q, which means %q", text, line, words)
			}
		}
	})
}

func TestCheckExamplesFindsMistakes(t *testing.T) {
	for example, want := range map[string]string{
		"cat x | p run box \\\n -- cat > y": "<nil>", "p run box --nothing -- x": "unknown flag", "p run box -n x -- x": "whole number",
		"p run a b -- x": "unexpected argument", "p group add x": "p run has no example", "p run a -- x\n== gone": "no such command",
	} {
		a := completing(nil)
		a.Examples = "== group add\n# Add.\np group add x\n\n== run\n# Run.\n" + example
		if got := fmt.Sprint(a.CheckExamples(t.Context())); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", example, got, want)
		}
	}
}
