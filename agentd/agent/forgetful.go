package agent

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/volatile"
)

// The mounts show in advance that a boot will undo the changes to the data directory. Where they do not, the plane is
// the witness: such a directory gives each boot the same number. agentd looks itself and not in a probe, because the
// answer to its first check-in can already ask for a rotation.

// recordBoot records this boot, and returns wire.CheckBody.BootCount.
func recordBoot(data, boot string) int64 {
	if boot == "" {
		return 0
	}

	count, last := readBootCount(data)
	if last == boot {
		return count
	}

	count++
	if durable.WriteFile(filepath.Join(data, agentpath.BootCountFile), fmt.Appendf(nil, "%d %s\n", count, boot), 0o600) != nil {
		return 0
	}

	return count
}

// readBootCount returns how many boots the data directory has recorded, and the ID of the last one.
func readBootCount(data string) (count int64, last string) {
	text, _ := durable.ReadPrivate(filepath.Join(data, agentpath.BootCountFile), 256) // without a usable file, the count begins again
	number, last, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	count, _ = strconv.ParseInt(number, 10, 32)
	return count, last
}

func (a *Agent) detectVolatileMount() { a.volatileDiskReason.Store(new(volatile.Reason(a.Dirs.Data))) }

// diskResetsOnReboot reports whether the next boot will undo the changes to the data directory. It reads only memory.
func (a *Agent) diskResetsOnReboot() bool { return a.diskResetWarning() != nil }

// diskResetWarning returns a warning if diskResetsOnReboot is true.
func (a *Agent) diskResetWarning() *wire.Blocker {
	why := *a.volatileDiskReason.Load()
	if why == "" && a.planeSawDiskReset.Load() {
		why = "the last reboot discarded the changes to " + a.Dirs.Data
	}
	if why == "" {
		return nil
	}
	return &wire.Blocker{Code: wire.CodeDiskForgets, Severity: wire.SeverityWarn, Detail: why, Remedy: volatile.Remedy(a.Dirs.Data)}
}
