package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestBackupRequestIsRepeatedOnlyIfItHadNoEffect(t *testing.T) { // R61
	for _, c := range []struct {
		name                  string
		requestAge, recordAge time.Duration
		wantRepeat            bool
	}{
		{"the backup is running", time.Minute, 24 * time.Hour, false},
		{"an earlier backup was running", 2 * time.Minute, time.Minute, true},
		{"the backup has failed", backupRetryInterval, 24 * time.Hour, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			request := filepath.Join(dir, FileBackupRequest)
			plane := PlaneConfig{Schema: schemaPlaneFile, URL: "https://new.example"}
			requestedAt := time.Now().Add(-c.requestAge)
			err := errors.Join(
				os.WriteFile(filepath.Join(dir, FilePlane), marshalIndented(plane), 0o600),
				RecordBackup(dir, time.Now(), PlaneConfig{URL: "https://former.example"}),
				RequestBackupIfRotated(dir),
				os.Chtimes(request, time.Time{}, requestedAt),
				os.Chtimes(filepath.Join(dir, fileLastBackup), time.Time{}, time.Now().Add(-c.recordAge)),
				RequestBackupIfRotated(dir),
			)
			info, statErr := os.Stat(request)
			if err := errors.Join(err, statErr); err != nil {
				t.Fatal(err)
			}
			if got := info.ModTime().After(requestedAt); got != c.wantRepeat {
				t.Errorf("repeated: got %v, want %v", got, c.wantRepeat)
			}
		})
	}
}
