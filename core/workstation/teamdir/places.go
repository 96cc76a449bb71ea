package teamdir

import (
	"fmt"
	"regexp"
	"strings"
)

// Choices describes what a link chooses that can run a program: its Program, and a directory that fleet would not
// choose by itself. fleet runs the agentd in the link's directory, with the person's key and as the link's
// account. Choices is empty if the link needs no confirmation.
func (l *Link) Choices() string {
	var choices []string
	if program := l.Program(); program != "" {
		choices = append(choices, program)
	}
	if !l.hasUsualDirs() {
		choices = append(choices, fmt.Sprintf("the programs in %q and %q, as %s on %s", l.DataDir, l.RuntimeDir, l.Account, l.Host))
	}
	return strings.Join(choices, "\nand ")
}

// hasUsualDirs reports whether the directories are those of agentpath.Resolve for an account with the usual home.
func (l *Link) hasUsualDirs() bool {
	account := regexp.QuoteMeta(l.Account)
	home := `(/home|/Users)/` + account
	if l.Account == "root" {
		home = `(/var)?/root`
	}
	data := `^(/var/lib/fleet-agent/` + account + `|` + home + `/\.local/share/fleet-agent/\w+)$`
	runtime := `^(` + regexp.QuoteMeta(l.DataDir) + `/run|/run/fleet-agent/(` + account + `|\d+)|/run/user/\d+/fleet-agent-\w+|/tmp/fleet-agent-\d+-\w+)$`
	isData, _ := regexp.MatchString(data, l.DataDir)
	isRuntime, _ := regexp.MatchString(runtime, l.RuntimeDir)
	return isData && isRuntime
}
