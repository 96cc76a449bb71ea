package attach

import (
	"strings"

	"fleet.example/fleet/core/command"
)

// suggestProfile explains why a program that works in the person's shell was not found. `failure` is the machine's message.
// The suggested shell is interactive, because nvm is set up in a part of ~/.bashrc that other shells skip.
func suggestProfile(c *command.Call, failure string) {
	if len(c.Rest) == 0 || strings.Contains(c.Rest[0], "/") || !strings.HasPrefix(failure, c.Rest[0]+": ") {
		return
	}
	const loadProfile = `exec "$SHELL" -lic "$0"`
	inShell := command.WithRest("with sh -c '"+loadProfile+"' after --, and the command to run as one word",
		"sh", "-c", loadProfile, command.Quote(c.Rest...))
	c.Notef("hint: as with ssh, commands do not load your shell's profile, which may add ~/.local/bin or nvm to PATH; to load it:\n      %s", c.RerunCommand(inShell))
}
