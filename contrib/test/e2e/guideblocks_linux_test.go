//go:build integration

package e2e

import (
	"slices"
	"strings"
)

// oneTimeBlocks lists the manual's blocks that tests type only once. The key is how a block starts, and the value is
// why a reader does not repeat it. Tests type every other block twice.
var oneTimeBlocks = map[string]string{
	"cp -rn /src/fleet/":              "go mod init refuses to replace a module",
	"fleet admit ":                    "fleet never overwrites an admission",
	"fleet exec box -w fix --detach ": "the job is still running, so its name is taken",
	"fleet kill ":                     "the session and the workspace are gone",
	"fleet plugin rm ":                "the plugin is gone",
	"fleet release back ":             "each run is a new rollback",
	"fleet release rm ":               "the release is gone",
	"fleet team add ":                 "fleet never overwrites an invitation",
	"fleet token add ":                "fleet never overwrites a token",
	"fleet uninstall ":                "the machine is gone",
	"planed setup --restore ":         "the host already runs the plane",
	"ssh-keygen -q ":                  "ssh-keygen asks before it overwrites a key",
}

func isOneTime(block string) bool {
	for start := range oneTimeBlocks {
		if strings.HasPrefix(block, start) {
			return true
		}
	}
	return false
}

// commandBlocks returns what a reader of the page types, as one script for each block: all lines of an sh block, and
// the lines after "$ " in a console block.
func commandBlocks(page string) []string {
	var blocks, lines []string
	fence := ""
	for line := range strings.Lines(page) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case fence == "" && strings.HasPrefix(line, "```"):
			fence = line
		case line == "```":
			if len(lines) > 0 {
				blocks = append(blocks, strings.Join(lines, "\n"))
			}
			fence = ""
			lines = nil
		case fence == "```sh":
			lines = append(lines, line)
		case fence == "```console" && strings.HasPrefix(line, "$ "):
			lines = append(lines, line[2:])
		}
	}

	return blocks
}

// introduction stands for the heading of the text before a page's first section.
const introduction = ""

func (w *world) sectionBlocks(page, heading string) []string {
	w.t.Helper()
	section := page
	if heading != introduction {
		_, section, _ = strings.Cut(page, "\n## "+heading+"\n")
	}

	if _, subsection, found := strings.Cut(page, "\n### "+heading+"\n"); found && section == "" {
		section, _, _ = strings.Cut(subsection, "\n### ")
	}

	section, _, _ = strings.Cut(section, "\n## ")
	blocks := commandBlocks(section)
	if len(blocks) == 0 {
		w.t.Fatalf("the page has no commands under %q", heading)
	}

	return blocks
}

// sectionCommands returns the commands of the section with this heading, as one script. It is for tests that take the
// script apart; the others use sectionRuns.
func (w *world) sectionCommands(page, heading string) string {
	w.t.Helper()
	return strings.Join(w.sectionBlocks(page, heading), "\n")
}

// sectionRuns returns the scripts that test a section: all its commands, and then the same without the one-time
// blocks, if any others remain.
func (w *world) sectionRuns(page, heading string) []string {
	w.t.Helper()
	blocks := w.sectionBlocks(page, heading)
	runs := []string{strings.Join(blocks, "\n")}
	if repeated := slices.DeleteFunc(blocks, isOneTime); len(repeated) > 0 {
		runs = append(runs, strings.Join(repeated, "\n"))
	}
	return runs
}

// typesSection runs the scripts of sectionRuns in the world's directory, and returns their output.
func (w *world) typesSection(page, heading string) (said string) {
	w.t.Helper()
	for i, script := range w.sectionRuns(page, heading) {
		r := w.runScript(script)
		if r.exit != 0 {
			w.t.Fatalf("run %d of\n%s\ngot %s, want exit 0", i+1, script, r)
		}
		said += r.out + r.err
	}
	return said
}
