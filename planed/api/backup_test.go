package api

import (
	"context"
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

type oneBackup struct{}

func (oneBackup) Latest() (*wire.BackupFile, bool, error) { return nil, false, nil }
func (oneBackup) ReadPiece(string, int64) ([]byte, error) { return []byte("backup"), nil }

const backupPiecePath = wire.PathBackup + "?version=1&offset=0"

func TestOwnersLearnOfUncopiedBackup(t *testing.T) { // R61
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	now := w.clock.Now()
	w.api.Backups = oneBackup{}
	w.api.AddServerHealth = func(doc *wire.Overview) { doc.Backup = &wire.BackupState{At: wire.TimeOrNil(now.Add(-time.Hour))} }
	must(t, w.store.RecordPlaneStart(t.Context(), machine.Epoch{}, now.AddDate(0, 0, -8)))
	expect := func(who string, want bool) {
		t.Helper()
		if got := answer[wire.Overview](w, who, "GET", wire.PathOverview, nil).Backup.Uncopied; got != want {
			t.Errorf("%s: got %v, want %v", who, got, want)
		}
	}

	expect("member", false)
	for _, optedOut := range []bool{true, false} {
		answer[struct{}](w, "owner", "POST", wire.PathBackupOptOut, wire.BackupOptOut{OptedOut: optedOut})
		expect("owner", !optedOut)
	}
	answer[wire.BackupPiece](w, "owner", "GET", backupPiecePath, nil)
	expect("owner", false)
}

type unrecordingStore struct{ store.Store }

func (unrecordingStore) RecordBackupDownload(context.Context, string, bool, time.Time) error {
	return errors.New("the disk is full")
}

func TestFailedRecordBlocksNoDownload(t *testing.T) { // R61
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	w.api.Backups = oneBackup{}
	w.api.Store = unrecordingStore{w.store}
	if got := answer[wire.BackupPiece](w, "owner", "GET", backupPiecePath, nil); string(got.Data) != "backup" {
		t.Errorf("got %+v, want the backup", got)
	}
}
