package layout

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	agentd "fleet.example/fleet/agentd/cli"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
	planed "fleet.example/fleet/planed/cli"
)

// programs maps the name of each program that has help pages to its main function.
var programs = map[string]func(args []string, std command.IO) int{
	"fleet":  func(args []string, std command.IO) int { return cli.Main(args, std, env.Build{Version: "1"}) },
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
				if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > command.Width {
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
