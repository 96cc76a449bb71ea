package server

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
)

func TestBackupStaysReadableAfterNextOne(t *testing.T) { // R61
	b := hostBackups{dataDir: t.TempDir(), backupDir: t.TempDir()}
	if latest, _, err := b.Latest(); latest != nil || err != nil {
		t.Fatalf("got %+v (%v), want no backup", latest, err)
	}

	content := bytes.Repeat([]byte("x"), wire.MaxBackupPieceBytes+1)
	link := filepath.Join(b.backupDir, backup.LatestLink)
	if err := errors.Join(os.WriteFile(link, content, 0o644), datadir.RecordBackup(b.dataDir, time.Now(), datadir.PlaneConfig{})); err != nil {
		t.Fatal(err)
	}
	first, _, err := b.Latest()
	if err := errors.Join(err, os.Rename(link, filepath.Join(b.backupDir, "server-1.backup")), os.WriteFile(link, []byte("next"), 0o644)); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		version string
		offset  int64
		want    int
	}{
		{first.Version, 0, wire.MaxBackupPieceBytes},
		{first.Version, wire.MaxBackupPieceBytes, 1},
		{first.Version, 1 << 61, 0},
		{backup.LatestLink, 0, 0},
	} {
		if got, err := b.ReadPiece(c.version, c.offset); len(got) != c.want || err != nil {
			t.Errorf("ReadPiece(%q, %d): got %d bytes (%v), want %d", c.version, c.offset, len(got), err, c.want)
		}
	}
}
