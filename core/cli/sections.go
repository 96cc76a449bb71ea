package cli

import (
	"slices"

	"fleet.example/fleet/core/command"
)

// sections lists the commands in the order in which fleet help all shows them.
var sections = []struct {
	heading  string
	commands []string
}{
	{"Session", []string{"login", "logout", "whoami", "web"}},
	{"Machines", []string{
		"test", "trust", "install", "approve", "deny", "admit", "update", "rollback", "uninstall",
		"overview", "ls", "show", "wait", "host", "rename", "label", "rotate", "drill", "transfer", "delete",
		"proxy", "ssh-config",
	}},
	{"Work for offline or unreachable machines", []string{"run", "release", "order", "depot", "signers"}},
	{"Reaching machines", []string{
		"exec", "shell", "rsh", "sessions", "attach", "kill", "logs", "cp", "file", "forward", "workspace",
		"stop", "start", "restart", "drain", "undrain", "probe", "checks",
	}},
	{"Administration", []string{"audit", "token", "person", "team"}},
	{"Tools", []string{"plugin", "artifact", "mux", "config", "completion", "version"}},
}

// basic lists the commands that a person needs in the first week. fleet help shows only these.
var basic = []string{
	"login", "web", "install", "approve", "update", "uninstall", "ls", "show", "label",
	"run", "release", "order", "exec", "shell", "logs", "cp",
}

// arrange gives each command its heading, and sorts the commands for the help. Commands that are in no section come
// last.
func arrange(commands []*command.Command) []*command.Command {
	var arranged []*command.Command
	for _, section := range sections {
		for _, name := range section.commands {
			i := slices.IndexFunc(commands, func(c *command.Command) bool { return c.Name == name })
			cmd := commands[i]
			cmd.Group = section.heading
			cmd.Basic = slices.Contains(basic, name)
			arranged = append(arranged, cmd)
			commands = slices.Delete(commands, i, i+1)
		}
	}
	return append(arranged, commands...)
}
