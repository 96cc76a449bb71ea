package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

const fileLastBackup = "backup.json"

// FileBackupRequest is the file that the plane writes to get a backup. It cannot start one itself, because that takes root.
const FileBackupRequest = "backup.request"

// backupRetryInterval is how often the plane repeats a request that had no effect.
const backupRetryInterval = time.Hour

// BackupFiles are the files that a server's backup has beside the store. A root key is never among them.
var BackupFiles = slices.Concat(ReplicaSharedFiles, []string{filePresented, FilePace, FileNotified, FileReplicaKey})

// BackupRecord describes a server's last backup. The zero value only says that the plane should have backups.
type BackupRecord struct {
	At time.Time `json:"at,omitzero"`
	// URL and CAPin are those of the plane in the backup.
	URL   string `json:"url,omitempty"`
	CAPin string `json:"ca_pin,omitempty"`
	// PredatesRotation is set by LastBackup if the plane has another URL or root by now.
	PredatesRotation bool `json:"-"`
}

// RecordBackup notes the time of the server's last backup, and the plane that the backup has.
func RecordBackup(dir string, at time.Time, saved PlaneConfig) error {
	return durable.WriteFile(filepath.Join(dir, fileLastBackup), marshalIndented(BackupRecord{At: at.UTC(), URL: saved.URL, CAPin: saved.CAPin}), 0o600)
}

// LastBackup returns what RecordBackup has noted. A damaged record counts as no backup.
func LastBackup(dir string) (last BackupRecord, isOn bool) {
	text, err := textfile.ReadDecoded(filepath.Join(dir, fileLastBackup), maxFile)
	if err != nil || json.Unmarshal(text, &last) != nil {
		return BackupRecord{}, !errors.Is(err, fs.ErrNotExist)
	}
	if now, err := LoadPlaneConfig(dir); err == nil && last.URL != "" {
		last.PredatesRotation = now.URL != last.URL || now.CAPin != last.CAPin
	}
	return last, true
}

// RequestBackupIfRotated writes FileBackupRequest if the last backup has a former URL or root.
func RequestBackupIfRotated(dir string) error {
	if last, _ := LastBackup(dir); !last.PredatesRotation {
		return nil
	}
	plane, err := LoadPlaneConfig(dir)
	if err != nil {
		return err
	}

	path := filepath.Join(dir, FileBackupRequest)
	request := plane.URL + " " + plane.CAPin + "\n"
	if previous, _ := os.ReadFile(path); string(previous) == request && isRequestPending(dir) {
		return nil
	}
	return durable.WriteFile(path, []byte(request), 0o600)
}

// isRequestPending is false once a backup has ended since the request, because systemd ignores a request during a backup.
func isRequestPending(dir string) bool {
	request, requestErr := os.Stat(filepath.Join(dir, FileBackupRequest))
	record, recordErr := os.Stat(filepath.Join(dir, fileLastBackup))
	if requestErr != nil || recordErr != nil {
		return false
	}

	const exitTime = 5 * time.Second // a backup runs a moment longer than it takes to write its record
	wasIgnored := record.ModTime().After(request.ModTime()) && time.Since(record.ModTime()) > exitTime
	return !wasIgnored && time.Since(request.ModTime()).Abs() < backupRetryInterval
}
