package wire

import (
	"strconv"
	"strings"
)

// Level says what a program's protocols can do. A feature that needs both sides raises CurrentLevel and gets a constant here.
// The command that uses it compares the other side's level, and names the program that is too old for it (package tooold).
type Level int

const (
	// LevelUnstated is the level of release 0.1.0-3559 and all earlier ones, which send none.
	LevelUnstated Level = iota
	// LevelStated is the first level that programs send.
	LevelStated
	// LevelContent is the level of the release after 0.1.0-3752. Its agents know Excludes and HeldFiles.ByContent.
	LevelContent

	// CurrentLevel is the level of this program.
	CurrentLevel = LevelContent
)

// HeaderLevel carries the sender's Level in a user's requests to the plane, and in the responses of the plane and the depot. An agent
// states its level in CheckBody and Identity.
const HeaderLevel = "Fleet-Level"

// String returns the value of HeaderLevel.
func (l Level) String() string { return strconv.Itoa(int(l)) }

// These are the commit counts in the versions of some releases.
const (
	firstRelease          = 442
	oldestSupportedAgent  = 3466
	oldestSupportedServer = 3559
)

// IsAgentTooOld reports whether an agent gets only what an upgrade needs. Never let the result relax a check, because it often
// rests on the plane's word.
func IsAgentTooOld(level Level, version string) bool {
	return level == LevelUnstated && isReleaseBefore(version, oldestSupportedAgent)
}

// IsServerTooOld reports whether a planed or depotd is older than the previous release.
func IsServerTooOld(level Level, version string) bool {
	return level == LevelUnstated && isReleaseBefore(version, oldestSupportedServer)
}

// isReleaseBefore reports whether a version of the form 0.1.0-COMMITS-gHASH has fewer commits. A vendor's version, or the small
// count of a shallow clone, says nothing about a program's age.
func isReleaseBefore(version string, commits int) bool {
	rest, isOurs := strings.CutPrefix(version, "0.1.0-")
	count, _, hasHash := strings.Cut(rest, "-g")
	n, err := strconv.Atoi(count)
	return isOurs && hasHash && err == nil && n >= firstRelease && n < commits
}
