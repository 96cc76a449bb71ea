//go:build lint

package layout

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	agentd "fleet.example/fleet/agentd/cli"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	planed "fleet.example/fleet/planed/cli"
)

// programs maps the name of each program that has help pages to its main function.
var programs = map[string]func(args []string, std command.IO) int{
	"fleet":  func(args []string, std command.IO) int { return cli.Main(args, std, installenv.Build{Version: "1"}) },
	"planed": func(args []string, std command.IO) int { return planed.Main(args, std, "1") },
	"agentd": func(args []string, std command.IO) int { return agentd.Main(args, std, "1") },
}

// hidden lists the commands that are deliberately missing from the help.
var hidden = map[string][]string{"fleet": {"mux serve", "plugin relay"}}

func help(t *testing.T, program string, words ...string) string {
	t.Helper()
	var out, errOut bytes.Buffer
	exit := programs[program](append([]string{program, "help"}, words...), command.IO{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errOut,
		Getenv: func(string) string { return "" }})
	if exit != 0 || out.Len() == 0 {
		t.Fatalf("%s help %s: exit %d: %s", program, strings.Join(words, " "), exit, errOut.String())
	}
	return out.String()
}

// listed returns the names of commands and topics on a help page, without the flags.
func listed(page string) []string {
	var names []string
	for line := range strings.Lines(page) {
		name, indented := strings.CutPrefix(line, "  ")
		if indented && name[0] != ' ' && name[0] != '-' {
			names = append(names, strings.Fields(name)[0])
		}
	}
	return names
}

func TestHelpFitsATerminal(t *testing.T) {
	for program := range programs {
		pages := 0
		check := func(page string, words ...string) {
			pages++
			for line := range strings.Lines(page) {
				if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > command.MaxLineWidth {
					t.Errorf("%s help %s: %d characters: %s", program, strings.Join(words, " "), n, line)
				}
				if strings.HasSuffix(line, " \n") {
					t.Errorf("%s help %s: a line ends with a space: %q", program, strings.Join(words, " "), line)
				}
			}
		}

		root := help(t, program, "all")
		check(root)
		for _, name := range listed(root) {
			page := help(t, program, name)
			check(page, name)
			_, commands, group := strings.Cut(page, "Commands:\n")
			if !group {
				continue
			}
			commands, _, _ = strings.Cut(commands, "\n\n")
			for _, sub := range listed(commands) {
				check(help(t, program, name, sub), name, sub)
			}
		}

		for _, line := range hidden[program] {
			words := strings.Fields(line)
			check(help(t, program, words...), words...)
		}

		if pages < 8 {
			t.Errorf("%s has only %d help pages; does this test still find them?", program, pages)
		}
	}
}

// eachHelp visits the full and the short help of every command that is not hidden, in all programs.
func eachHelp(t *testing.T, visit func(name, full, short string)) {
	for _, app := range apps() {
		page := func(words []string, flag string) string {
			var out strings.Builder
			if app.Main(append(slices.Clip(words), flag), command.IO{Stdout: &out, Stderr: &out, Getenv: noVariables}) != 0 {
				t.Errorf("%s %s: help: got %s, want exit 0", words, flag, &out)
			}
			return out.String()
		}

		var walk func(path []string, commands []*command.Command)
		walk = func(path []string, commands []*command.Command) {
			for _, c := range commands {
				if !c.Hidden {
					words := append(slices.Clip(path), c.Name)
					visit(strings.Join(words, " "), page(words, "--help"), page(words, "-h"))
					walk(words, slices.Concat(c.Sub, c.OptionalSub))
				}
			}
		}

		walk([]string{app.Name}, app.Commands)
	}
}

func TestEveryHelpBeginsWithExamplesAndHasShortForm(t *testing.T) {
	eachHelp(t, func(name, full, short string) {
		if !strings.HasPrefix(strings.Split(full, "\n\n")[2], "Examples:") {
			t.Errorf("the examples of %s do not follow the summary:\n%s", name, full)
		}
		if strings.Count(short, "\n") > command.ScreenLines {
			t.Errorf("%s -h does not fit a screen:\n%s", name, short)
		}
	})
}

func TestManyFlagsAreGrouped(t *testing.T) {
	const longestList = 15
	eachHelp(t, func(name, full, _ string) {
		for section := range strings.SplitSeq(full, "\n\n") {
			if n := strings.Count(section, "\n  -"); strings.HasPrefix(section, "Flags") && n > longestList {
				t.Errorf("%s has %d flags in one list; group them with Flags.For", name, n)
			}
		}
		if strings.Contains(full, "\n  --presence ") {
			t.Errorf("%s repeats the flags of fleet help selectors", name)
		}
	})
}

func TestRareCommandsAreListedAsAdvanced(t *testing.T) {
	for group, name := range map[string]string{"all": "signers", "order": "submit", "host": "audience"} {
		usual, advanced, _ := strings.Cut(help(t, "fleet", group), "\n"+command.AdvancedGroup)
		if slices.Contains(listed(usual), name) || !slices.Contains(listed(advanced), name) {
			t.Errorf("fleet help %s must list %s only as advanced", group, name)
		}
	}
}
