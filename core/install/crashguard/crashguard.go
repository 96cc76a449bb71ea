// Package crashguard has the shell script that takes a machine back to its previous version if the current one is damaged
// or keeps crashing (R29), and reads what the script has recorded.
//
// The invariant: `current` changes only to a version whose agentd matches its manifest and runs on this host, and the
// guard never keeps an agent from starting. It holds for these reasons:
//
//   - The script belongs to no version directory and needs only /bin/sh, so it works if agentd does not.
//   - The service manager runs it beside the agent's command, not in its place, and ignores the result (see
//     sdk.Spec.GuardFile). A missing or damaged script therefore costs only the protection, until agentd repairs it.
//   - One rename switches the version. A power cut before it leads to the same decision again. A power cut right
//     after it loses only the link `previous`.
//   - Crashes count for one version during one boot, so power cuts add up to nothing.
//   - A rollback is symmetric: the version that was left becomes the previous one. If the cause was outside of both
//     versions, the machine keeps trying both, and comes back when the cause ends.
//
// The script of one version must work with the directories of all others. It keeps its state in short symbolic links,
// which a full disk still accepts.
//
// # What counts as a crash
//
// Stops, restarts and power failures do not count as crashes, and SIGKILL counts only under launchd, OpenRC and
// plugins that do not tell the guard how the agent ended.
//
// The package must know nothing about the plane, or how a service is registered.
package crashguard

import (
	"bytes"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// Script is the content of agentpath.CrashGuardFile.
//
//go:embed guard.sh
var Script []byte

// Names of the script's links in the data directory.
const (
	startedLink = "guard.started" // exists from a start until the end of that run
	crashesLink = "guard.crashes"
	// RollbackLink describes the last rollback to the previous version.
	RollbackLink = "guard.return"
)

// WriteScriptIfChanged writes the script unless the file already has this content.
func WriteScriptIfChanged(data string) error {
	file := filepath.Join(data, agentpath.CrashGuardFile)
	if have, err := durable.ReadPrivate(file, int64(len(Script))); err == nil && bytes.Equal(have, Script) {
		return nil
	}
	return durable.WriteFile(file, Script, 0o600)
}

// RecordCleanExit records that the agent ends on purpose, for service managers that do not tell the script how a run ended.
// If it fails, the script counts one crash too many.
func RecordCleanExit(data string) { os.Remove(filepath.Join(data, startedLink)) }

// ResetCrashCount starts the count again. The agent calls it before it hands over to a version on trial, because the
// script takes the crash of that version for one of the current version.
func ResetCrashCount(data string) { os.Remove(filepath.Join(data, crashesLink)) }

// Rollback is a change to the previous version that the script or an update has made.
type Rollback struct {
	ProgramDamaged           bool   // the program was damaged
	ExitedInUpdate           bool   // the version ended during its update; if neither is true, it kept crashing
	FromIDPrefix, ToIDPrefix string // the first digits of the content hashes of the versions
}

// FormatRollbackRecord returns the content of RollbackLink after an update has left a version that did not keep running.
func FormatRollbackRecord(from, to string) string { return fmt.Sprintf("ended %.12s %.12s", from, to) }

// LastRollback returns the change that led to the current version, or nil. It removes the record of a change that a
// later update or rollback has outdated.
func LastRollback(data string) *Rollback {
	link := filepath.Join(data, RollbackLink)
	text, _ := os.Readlink(link)
	words := strings.Fields(text)

	current, err := os.Readlink(filepath.Join(data, agentpath.CurrentLink))
	if len(words) != 3 || err != nil {
		return nil
	}

	if !strings.HasPrefix(filepath.Base(current), words[2]) {
		os.Remove(link)
		return nil
	}

	return &Rollback{ProgramDamaged: words[0] == "damaged", ExitedInUpdate: words[0] == "ended", FromIDPrefix: words[1], ToIDPrefix: words[2]}
}
