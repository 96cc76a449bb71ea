package bolt

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// metaBackup is the key that holds the time of a backup. Only backup files have this key.
var metaBackup = []byte("backup")

// metaRoot is the key that holds a store.RootCertInfo as JSON. Backups of older versions lack it.
var metaRoot = []byte("backup_root")

// BackupFileError is returned on an attempt to open a backup file as a live store. Using a backup directly would
// revive every machine and token that was deleted after it was taken.
type BackupFileError struct {
	Path     string
	BackupAt time.Time
}

func (e *BackupFileError) Error() string {
	return fmt.Sprintf("%s is a backup of the store as of %s; use planed restore to make it usable", e.Path, printable.LocalTime(e.BackupAt))
}

// CompactAndMarkBackup compacts a file written by Store.Backup, and marks it so that a plane refuses to use it without a restore.
func CompactAndMarkBackup(path string, at time.Time, root store.RootCertInfo) error {
	encoded, err := json.Marshal(root)
	if err != nil {
		return err
	}

	if err := compact(path); err != nil {
		return err
	}

	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second})
	if err != nil {
		return err
	}

	err = db.Update(func(t *bbolt.Tx) error {
		if err := t.Bucket(bucketMeta).Put(metaRoot, encoded); err != nil {
			return err
		}
		return t.Bucket(bucketMeta).Put(metaBackup, binary.BigEndian.AppendUint64(nil, uint64(at.UnixMicro())))
	})

	return errors.Join(err, db.Close())
}

func backupTime(t *bbolt.Tx) time.Time {
	v := t.Bucket(bucketMeta).Get(metaBackup)
	if len(v) != 8 {
		return time.Time{}
	}
	return time.UnixMicro(int64(binary.BigEndian.Uint64(v))).UTC()
}

// BackupAt implements store.Backup.
func (s *Store) BackupAt() (at time.Time, err error) {
	err = s.db.View(func(t *bbolt.Tx) error {
		at = backupTime(t)
		return nil
	})
	return at, err
}

// BackupRoot implements store.Backup.
func (s *Store) BackupRoot() (root store.RootCertInfo, err error) {
	err = s.db.View(func(t *bbolt.Tx) error {
		encoded := t.Bucket(bucketMeta).Get(metaRoot)
		if encoded == nil {
			return nil
		}
		return json.Unmarshal(encoded, &root)
	})
	return root, err
}

// ConvertToLive implements store.Backup.
func (s *Store) ConvertToLive(ctx context.Context, actor string, now time.Time) (store.VoidedCounts, error) {
	head, err := s.AuditHead(ctx)
	if err != nil {
		return store.VoidedCounts{}, err
	}

	orders, err := s.VoidUnfinishedOrders(ctx, actor, now)
	if err != nil {
		return store.VoidedCounts{}, err
	}

	return kvstore.RunWithResult(ctx, s.submitWithTimeout, func(t *tx) (v store.VoidedCounts, err error) {
		v.Orders = orders
		made := backupTime(t.Tx)
		for _, part := range []struct {
			bucket []byte
			n      *int
		}{{bucketSession, &v.Sessions}, {bucketInvitation, &v.Invitations}, {bucketEnrollment, &v.Enrollments}, {bucketEnrolled, &v.Enrollments}} {
			*part.n += t.clearBucket(part.bucket)
		}

		t.del(bucketMeta, metaBackup)
		t.del(bucketMeta, metaRoot)
		t.setFenceToken("")
		if err := kvstore.BeginTimelineEpoch(t, now); err != nil {
			return v, err
		}

		detail := map[string]string{"entries": strconv.FormatUint(head.Seq, 10)}
		if !made.IsZero() {
			detail["backup_at"] = made.Format(time.RFC3339)
		}

		return v, t.AppendAudit(audit.Event{At: now, Actor: actor, Action: "plane.restore", Subject: "plane", Detail: detail})
	})
}
