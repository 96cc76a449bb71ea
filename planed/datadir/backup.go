package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

const fileLastBackup = "backup.json"

// SavedFiles are the files that a server's backup has beside the store. A root key is never among them.
var SavedFiles = slices.Concat(SharedFiles, []string{filePresented, FilePace, FileNotified, FileReplicaKey})

type lastBackup struct {
	At time.Time `json:"at,omitzero"`
}

// RecordBackup notes the time of the server's last backup. The zero time only says that the plane should have backups.
func RecordBackup(dir string, at time.Time) error {
	return durable.WriteFile(filepath.Join(dir, fileLastBackup), indent(lastBackup{at.UTC()}), 0o600)
}

// LastBackup returns what RecordBackup has noted. A damaged record counts as no backup.
func LastBackup(dir string) (at time.Time, isOn bool) {
	var last lastBackup
	text, err := textfile.ReadFile(filepath.Join(dir, fileLastBackup), maxFile)
	if err != nil || json.Unmarshal(text, &last) != nil {
		return time.Time{}, !errors.Is(err, fs.ErrNotExist)
	}
	return last.At, true
}
