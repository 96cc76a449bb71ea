package localstate

import (
	"context"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const backupCopyFile = "backup-copy.json"

// BackupCopy is what this workstation remembers about copying the server's backup.
type BackupCopy struct {
	// Dir is where the copies go without the server's keys. The user stops them by deleting it.
	Dir string `json:"dir,omitempty"`
	// OptedOut is the value of no_backup_copy that the plane last accepted. ReportedAt is the last attempt in the background.
	OptedOut   bool      `json:"opted_out,omitempty"`
	ReportedAt time.Time `json:"reported_at,omitzero"`
}

// BackupCopy treats a damaged record as empty.
func (p *Plane) BackupCopy() (b BackupCopy) {
	if durable.ReadJSON(p.filePath(backupCopyFile), &b) != nil {
		return BackupCopy{}
	}
	return b
}

// UpdateBackupCopy changes the record under its lock.
func (p *Plane) UpdateBackupCopy(ctx context.Context, change func(*BackupCopy)) error {
	var b BackupCopy
	return p.updateJSON(ctx, backupCopyFile, &b, func() error {
		change(&b)
		return nil
	})
}
