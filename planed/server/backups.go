package server

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
)

// hostBackups implements api.ServerBackups.
type hostBackups struct{ dataDir, backupDir string }

func (s *Server) hostBackups() api.ServerBackups {
	if s.opts.BackupDir == "" {
		return nil
	}
	return hostBackups{s.opts.Dir, s.opts.BackupDir}
}

func (s *Server) requestBackupAfterRotation() {
	if s.opts.BackupDir == "" {
		return
	}
	if err := datadir.RequestBackupIfRotated(s.opts.Dir); err != nil {
		s.opts.Log.Error("cannot request a backup of the new URL or root", "error", err.Error())
	}
}

// Latest reads the record first. A backup is recorded after it is written, so the file is never older than its description.
func (b hostBackups) Latest() (*wire.BackupFile, bool, error) {
	last, _ := datadir.LastBackup(b.dataDir)
	if last.PredatesRotation { // somebody is waiting for the new backup
		datadir.RequestBackupIfRotated(b.dataDir) // the next periodic attempt logs an error
	}

	info, err := os.Stat(filepath.Join(b.backupDir, backup.LatestLink))
	if errors.Is(err, fs.ErrNotExist) || last.At.IsZero() {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}

	latest := &wire.BackupFile{Version: versionOf(info), Bytes: info.Size(), TakenAt: wire.Time{Time: last.At}, PlaneURL: last.URL, CAPin: last.CAPin}
	return latest, last.PredatesRotation, nil
}

// ReadPiece also finds the earlier backups, so that a download can take longer than a day.
func (b hostBackups) ReadPiece(version string, offset int64) ([]byte, error) {
	entries, err := os.ReadDir(b.backupDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != filepath.Ext(backup.LatestLink) {
			continue
		}
		if data, found, err := readIfVersion(filepath.Join(b.backupDir, entry.Name()), version, offset); found {
			return data, err
		}
	}
	return nil, err
}

func readIfVersion(path, version string, offset int64) (data []byte, found bool, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, false, err
	}
	defer file.Close()

	if info, err := file.Stat(); err != nil || versionOf(info) != version {
		return nil, false, err
	}
	data, err = io.ReadAll(io.NewSectionReader(file, offset, wire.MaxBackupPieceBytes))
	return data, true, err
}

func versionOf(backup fs.FileInfo) string {
	return fmt.Sprintf("%d-%d", backup.ModTime().UnixNano(), backup.Size())
}
