package teamdir

import (
	"fmt"
	"regexp"
	"strings"
)

// DescribeRiskyParts describes the parts of a link that a user must approve before fleet uses it, or returns "" if there are none.
//
// A colleague writes the link, and could abuse it to run code in two ways. Its ProxyCommand or transport runs on the
// user's workstation. And an unusual agent directory decides which agentd binary fleet runs on the host, with the
// user's SSH key.
func (l *Link) DescribeRiskyParts() string {
	var choices []string
	if program := l.DescribeLocalProgram(); program != "" {
		choices = append(choices, program)
	}
	if !l.hasDefaultAgentDirs() {
		choices = append(choices, fmt.Sprintf("the programs in %q and %q, as %s on %s", l.DataDir, l.RuntimeDir, l.Account, l.Host))
	}
	return strings.Join(choices, "\nand ")
}

// hasDefaultAgentDirs reports whether the link's directories are the defaults that agentpath.Resolve picks for an account with
// a standard home directory.
func (l *Link) hasDefaultAgentDirs() bool {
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
