package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

const (
	// backupSettingsDir is a directory that only root can read.
	backupSettingsDir = "/etc/fleet-backup"
	recipientFile     = backupSettingsDir + "/recipient.json"
)

// backupPublicKey is what the server keeps of the recovery key.
type backupPublicKey struct {
	Recipient string `json:"recipient"`
	Pin       string `json:"ca_pin"` // the one in the key's file
}

func readRecipient() (r backupPublicKey, err error) {
	err = durable.ReadJSON(recipientFile, &r)
	return r, err
}

func saveRecipient(key recoverykey.Key) error {
	text, err := json.Marshal(backupPublicKey{key.AgeRecipient, key.PlaneCAPin})
	if err != nil {
		return err
	}
	return putBackupSetting(recipientFile, text)
}

func putBackupSetting(path string, text []byte) error {
	if err := os.MkdirAll(backupSettingsDir, 0o700); err != nil {
		return err
	}
	return durable.WriteFile(path, text, 0o600)
}

func readRecoveryKey(path string) (key recoverykey.Key, err error) {
	text, err := textfile.ReadDecoded(path, recoverykey.MaxFile)
	if err == nil {
		key, err = recoverykey.Parse(text)
	}
	if err != nil {
		return key, fault.Of(fmt.Errorf("cannot read the recovery key %s: %w", path, err)).
			WithHint("planed setup saved it as fleet-recovery.key; specify your copy with --recovery-key")
	}
	return key, nil
}

func (inst *installer) needsRecoveryKey() bool { return inst.NewRecoveryKey || !exists(recipientFile) }

// leftoverRecoveryKey returns the key that an interrupted first run has written.
func (inst *installer) leftoverRecoveryKey() (key recoverykey.Key, found bool) {
	info, err := os.Lstat(inst.RecoveryKeyPath)
	if err != nil {
		return key, false
	}
	trustedOwner := ownerOf(info).Uid == 0 || int(ownerOf(info).Uid) == inst.InviteFileOwnerUID
	if !trustedOwner || inst.NewRecoveryKey || info.Mode() != 0o600 {
		return key, false
	}
	key, err = readRecoveryKey(inst.RecoveryKeyPath)
	return key, err == nil && key.PlaneCAPin != "" && key.PlaneCAPin == inst.plane.CAPin
}

func (inst *installer) checkRecoveryKeyPath(context.Context) error {
	if _, found := inst.leftoverRecoveryKey(); found || !inst.needsRecoveryKey() {
		return nil
	}

	const hint = "choose another file with --recovery-key"
	dir, err := filepath.EvalSymlinks(filepath.Dir(inst.RecoveryKeyPath))
	if err != nil {
		return fmt.Errorf("cannot write the recovery key: %w", err)
	}
	if strings.HasPrefix(dir+"/", PlaneDir+"/") || dir == BackupDir || inst.RecoveryKeyPath == inst.InviteFile {
		return fault.Usagef("the recovery key must be stored in its own file, outside %s and %s", PlaneDir, BackupDir).WithHint(hint)
	}

	if _, err := os.Lstat(inst.RecoveryKeyPath); err == nil {
		return fault.New(fault.Refused, wire.CodeConflict, "%s already exists, and earlier backups may need it", inst.RecoveryKeyPath).
			WithHint("%s\nto restore a server from a backup, add --restore with the backup file", hint)
	}

	return nil
}

// writeRecoveryKey writes the private key first, so that no backup is for a key that nobody has.
func (inst *installer) writeRecoveryKey() (err error) {
	key, found := inst.leftoverRecoveryKey()
	if !found {
		if key, err = recoverykey.New(inst.plane.CAPin); err != nil {
			return err
		}
		if err := durable.WriteNewFile(inst.RecoveryKeyPath, []byte(key.FileContent().Reveal()+"\n"), 0o600); err != nil {
			return fmt.Errorf("cannot write the recovery key: %w", err)
		}
	}

	if err := os.Lchown(inst.RecoveryKeyPath, inst.InviteFileOwnerUID, -1); err != nil {
		return err
	}
	if err := saveRecipient(key); err != nil {
		return err
	}

	inst.ReportStep("backup", "wrote the recovery key %s", inst.RecoveryKeyPath)
	if inst.NewRecoveryKey {
		inst.ReportStep("backup", "earlier backups can still be decrypted, but only with the previous key")
	}

	return nil
}
