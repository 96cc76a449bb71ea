package agent

import (
	"fmt"
	"path/filepath"

	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// leftoverFilesWarning returns a warning if orders have left files. It names only the agent's own directory (R39).
func (a *Agent) leftoverFilesWarning() *wire.Blocker {
	dirs := session.DirsWithLeftoverFiles(a.sessions.SessionsDir)
	if len(dirs) == 0 {
		return nil
	}
	detail := "mount points or files owned by other accounts remain in " + filepath.Join(dirs[0], shim.FilesDir)
	if len(dirs) > 1 {
		detail += fmt.Sprintf(", and in the directories of %d more orders", len(dirs)-1)
	}
	return &wire.Blocker{Code: "files_left", Severity: wire.SeverityWarn, Detail: detail,
		Remedy: "unmount anything that is mounted there, then run: fleet run MACHINE -- " + CleanLeftoversCommand(a.Dirs.Data)}
}

// CleanLeftoversCommand returns the shell command that removes what orders have left. Unlike `sudo rm`, it stops at mount points.
func CleanLeftoversCommand(data string) string {
	return printable.ShellCommand("sudo", filepath.Join(data, agentpath.CurrentLink, "agentd"), "clean", "--data", data)
}
