package advice

import (
	"time"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/printable"
)

// maxBackupCopyAge is how old the workstation's newest backup may be.
const maxBackupCopyAge = 7 * 24 * time.Hour

// BackupCopy describes the newest backup on this workstation.
type BackupCopy struct {
	Dir              string
	IsAutomatic      bool   // the user has not turned the copy off
	Path             string // "" if there is no backup
	TakenAt          time.Time
	PredatesRotation bool
	HasServersLatest bool // the server has nothing newer to copy
}

func (f *Facts) backupCopyItems() []Item {
	if f.Caller.planeOwnerToAsk() != "" { // only an owner can copy the backup
		return nil
	}

	local, server := f.BackupCopy, f.Overview.Backup
	const kind = "old_backup_copy"
	fetch := remedy.Fix("to copy the server's latest backup", "backup")
	turnOff := remedy.Accept("if you keep your own copies, set no_backup_copy = true; see", "help", "backup")
	serverHasBackup := server != nil && server.At != nil
	hasLatest := serverHasBackup && local != nil && local.HasServersLatest

	var uncopied []Item
	if serverHasBackup && server.Uncopied && !hasLatest { // this overview may just have copied it
		uncopied = []Item{newItem(kind, "no owner has copied the server's backup for over a week", fetch, turnOff)}
	}

	switch {
	case local == nil:
	case local.PredatesRotation && (!hasLatest || server.TakenBeforeRotation): // otherwise this workstation's login is behind
		return []Item{newItem(kind, local.Path+" has the plane's former URL or root, so restoring it would strand your machines",
			fetch, remedy.Accept("if you keep your own copies, delete the backups in "+local.Dir))}
	case !local.IsAutomatic:
	case hasLatest && server.Overdue: // old_backup says what to do
	case local.Path == "" && serverHasBackup:
		return []Item{newItem(kind, "this workstation has no copy of the server's backup", fetch, turnOff)}
	case local.Path != "" && f.Now.Sub(local.TakenAt) > maxBackupCopyAge:
		return []Item{newItem(kind, "this workstation's newest backup of the server is from "+printable.LocalTime(local.TakenAt), fetch, turnOff)}
	}
	return uncopied
}
