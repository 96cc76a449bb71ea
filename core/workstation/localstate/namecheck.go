package localstate

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/workstation/teamdir"
)

const (
	// NameCacheTTL is how long commands rely on the stored names after the depot has confirmed them (R56).
	NameCacheTTL = 10 * time.Second
	// nameCheckRetryDelay is how long commands skip the check after it has failed.
	nameCheckRetryDelay = time.Minute
)

// TeamRefreshTimes records when this workstation last asked the depot for changes to the team's directory. The times are the
// modification times of two empty files. Losing one only costs a request, so they are not flushed, and errors are
// ignored.
type TeamRefreshTimes struct {
	successStampFile, failureStampFile string
	planeStampDir                      string // has such a file for each name that the plane confirmed while the depot was down
}

// TeamRefreshTimes returns the record for a team whose directory is in the depot. Each depot has its own, because a depot that
// the team has left never reports another change.
func (d Dirs) TeamRefreshTimes(v *teamdir.View) TeamRefreshTimes {
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return TeamRefreshTimes{}
	}

	sum := sha256.Sum256([]byte(v.Settings.Depot.URL))
	prefix := filepath.Join(teams, v.MemberList.TeamID, "name-check-"+hex.EncodeToString(sum[:8]))
	return TeamRefreshTimes{successStampFile: prefix + ".passed", failureStampFile: prefix + ".failed", planeStampDir: prefix + ".plane"}
}

// IsDue reports whether a command must ask the depot before it relies on a name. With read-only state, it could store
// neither the answer nor a failure, so it does not ask.
func (t TeamRefreshTimes) IsDue() bool {
	isRecent := touchedWithin(t.successStampFile, NameCacheTTL) || touchedWithin(t.failureStampFile, nameCheckRetryDelay)
	return !isRecent && unix.Access(filepath.Dir(t.successStampFile), unix.W_OK) == nil
}

// RecordSuccess records that this workstation has every change that the depot had at the given time.
func (t TeamRefreshTimes) RecordSuccess(at time.Time) {
	touch(t.successStampFile, at)
	os.Remove(t.failureStampFile)
}

// RecordFailure records that a command has given up on the check.
func (t TeamRefreshTimes) RecordFailure(at time.Time) { touch(t.failureStampFile, at) }

// planeFailureStamp cannot be a machine's ID.
const planeFailureStamp = "failed"

// IsDepotDown reports whether a check has failed recently, and none has succeeded since.
func (t TeamRefreshTimes) IsDepotDown() bool {
	return touchedWithin(t.failureStampFile, nameCheckRetryDelay)
}

// IsDueAtPlane reports whether a command must ask the plane about a machine's name if the depot does not respond.
func (t TeamRefreshTimes) IsDueAtPlane(machineID string) bool {
	return !touchedWithin(filepath.Join(t.planeStampDir, machineID), NameCacheTTL) &&
		!touchedWithin(filepath.Join(t.planeStampDir, planeFailureStamp), nameCheckRetryDelay)
}

// RecordPlaneAnswer records that the plane has not given a machine's name to another machine.
func (t TeamRefreshTimes) RecordPlaneAnswer(machineID string, at time.Time) {
	os.Mkdir(t.planeStampDir, 0o700)
	touch(filepath.Join(t.planeStampDir, machineID), at)
}

// RecordPlaneFailure records that a command has given up on the plane too.
func (t TeamRefreshTimes) RecordPlaneFailure(at time.Time) {
	t.RecordPlaneAnswer(planeFailureStamp, at)
}

func touchedWithin(path string, limit time.Duration) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	age := time.Since(info.ModTime())
	return age >= 0 && age < limit // the age is negative if the clock was set back
}

func touch(path string, at time.Time) {
	if os.Chtimes(path, at, at) != nil && os.WriteFile(path, nil, 0o600) == nil {
		os.Chtimes(path, at, at)
	}
}
