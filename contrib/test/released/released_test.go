//go:build integration

package released

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
)

// page has the subcommands and the flags that the help of a command lists.
type page struct{ commands, flags []string }

func parse(text string) (p page) {
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if line != "" && line[0] != ' ' {
			section = line
			continue
		}
		entry, indented := strings.CutPrefix(line, "  ")
		if !indented || entry == "" || entry[0] == ' ' || strings.HasPrefix(section, "Topics") || section == "Examples:" {
			continue
		}
		for i, word := range strings.Fields(entry) {
			word = strings.TrimSuffix(word, ",")
			if strings.HasPrefix(word, "-") && (i == 0 || strings.HasPrefix(entry, "-") && i == 1) {
				p.flags = append(p.flags, word)
			} else if i == 0 && strings.HasSuffix(section, ":") && !strings.HasPrefix(section, "Usage") && !strings.HasPrefix(section, "Flags") {
				p.commands = append(p.commands, word)
			}
		}
	}
	return p
}

// crawl reads the help of all commands of a program.
func crawl(t *testing.T, program string) map[string]page {
	t.Helper()
	pages := map[string]page{}
	help := func(words ...string) ([]byte, error) {
		cmd := exec.Command(program, append([]string{"help"}, words...)...)
		cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "PATH=") // the help lists the programs fleet-NAME on PATH
		return cmd.Output()
	}
	var visit func(words []string)
	visit = func(words []string) {
		out, err := help(words...)
		if err != nil {
			return // there is no such help page: for some commands, only the released fleet-host has one
		}
		if len(words) == 0 {
			all, err := help("all") // a program with this page lists only its common commands on the first one
			if err == nil {
				out = all
			}
		}
		p := parse(string(out))
		if strings.Contains(string(out), "more: fleet help selectors") { // that topic ends with the other flags of selectors
			topic, _ := help("selectors")
			p.flags = append(p.flags, parse(string(topic[bytes.LastIndex(topic, []byte("\n\n")):])).flags...)
		}
		pages[strings.Join(words, " ")] = p
		if len(words) < 3 {
			for _, name := range p.commands {
				visit(append(slices.Clone(words), name))
			}
		}
	}
	visit(nil)
	return pages
}

// current returns the directory with the programs of this checkout.
func current(t *testing.T) string {
	t.Helper()
	dir, err := programs.Made()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestCommandsAndFlagsStay compares the help of all programs with the help of the released ones. Every released
// command and flag must still exist, because people's scripts use them.
func TestCommandsAndFlagsStay(t *testing.T) {
	Latest.Need(t)
	now, agent := current(t), t.TempDir()
	if out, err := exec.Command("go", "build", "-o", agent, "fleet.example/fleet/cmd/agentd").CombinedOutput(); err != nil {
		t.Fatalf("cannot build agentd: %v: %s", err, out)
	}
	current := map[string]map[string]page{"agentd": crawl(t, filepath.Join(agent, "agentd"))}
	for _, name := range []string{"fleet", "fleet-host", "planed", "depotd"} {
		current[name] = crawl(t, filepath.Join(now, name))
	}
	Each(t, All, func(t *testing.T, release Release) { testCommandsAndFlagsStay(t, release, current) })
}

// testCommandsAndFlagsStay compares one release with `current`, which has the help pages of each program.
func testCommandsAndFlagsStay(t *testing.T, release Release, current map[string]map[string]page) {
	old := release.Need(t)
	for name, after := range current {
		program, least := filepath.Join(old.Bin, name), 8
		switch {
		case name == "agentd":
			program = old.Agentd()
		case name == "depotd" && slices.Contains(Before(Third), release):
			continue
		case name == "depotd":
			least = 1
		}
		before := crawl(t, program)
		if len(before) < least {
			t.Errorf("%s had only %d commands: %v", name, len(before), slices.Collect(maps.Keys(before)))
		}
		for command, was := range before {
			is, ok := after[command]
			if !ok {
				t.Errorf("%s %s does not exist any more", name, command)
				continue
			}
			for _, c := range was.commands {
				if !slices.Contains(is.commands, c) {
					t.Errorf("%s %s no longer lists %s", name, command, c)
				}
			}
			for _, f := range was.flags {
				// It is fine if the flag belongs to a subcommand now. Scripts still work, because
				// a flag can be anywhere in the command line.
				below := slices.ContainsFunc(is.commands, func(c string) bool {
					return slices.Contains(after[strings.TrimSpace(command+" "+c)].flags, f)
				})
				global := slices.Contains(after[""].flags, f) // only the top-level help lists global flags
				if !slices.Contains(is.flags, f) && !below && !global {
					t.Errorf("%s %s has no %s any more", name, command, f)
				}
			}
		}
	}
}
