package attach

import (
	"strings"

	"fleet.example/fleet/core/command"
)

// printShellProfileHint explains why a program that works in the person's shell was not found. `failure` is the machine's message.
// The suggested shell is interactive, because nvm is set up in a part of ~/.bashrc that other shells skip.
func printShellProfileHint(c *command.Call, failure string) {
	if len(c.RemoteCommand) == 0 || strings.Contains(c.RemoteCommand[0], "/") || !strings.HasPrefix(failure, c.RemoteCommand[0]+": ") {
		return
	}
	const loadProfile = `exec "$SHELL" -lic "$0"`
	inShell := command.WithRemoteCommand("with sh -c '"+loadProfile+"' after --, and the command to run as one word",
		"sh", "-c", loadProfile, command.Quote(c.RemoteCommand...))
	c.Notef("hint: as with ssh, commands do not load your shell's profile, which may add ~/.local/bin or nvm to PATH; to load it:\n      %s", c.RerunCommand(inShell))
}
