package store

import (
	"context"
	"time"
)

// BackupCopies is the part of a store that knows whether the server's backups leave it (R61).
type BackupCopies interface {
	// RecordBackupDownload notes that a user has read a part of a backup. It audits that at most once a day for each user.
	RecordBackupDownload(ctx context.Context, user string, isLastPart bool, now time.Time) error
	// SetBackupOptOut records whether a user does without copies. That counts only while the user is an unlocked owner.
	SetBackupOptOut(ctx context.Context, user string, optedOut bool, now time.Time) error
	// IsBackupUncopied returns wire.BackupState.Uncopied, for a server whose latest backup was taken at takenAt.
	IsBackupUncopied(ctx context.Context, takenAt, now time.Time) (bool, error)
}
