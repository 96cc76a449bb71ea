package order

import (
	"path"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/textfile"
)

// isWindowsShellScript reports whether argv starts a shell that reads a script in Windows format from "input".
func isWindowsShellScript(argv []string, input []byte) bool {
	return slices.Contains([]string{"sh", "bash", "dash", "ash", "ksh", "zsh"}, path.Base(argv[0])) &&
		!slices.Contains(argv, "-c") && textfile.FirstLineNeedsDecoding(input)
}

func warnOfWindowsScript(c *command.Call) {
	c.Notef("fleet: the script has CR line endings or a byte order mark, which the shell treats as part of the commands\nhint: use --script FILE, which converts the script, or convert it with dos2unix")
}
