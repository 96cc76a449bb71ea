package server

import (
	"context"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

// receiptKey returns the key for rollback.Detector. It is not in the store, so that reading the database reveals no secret.
func (s *Server) receiptKey() []byte {
	if s.replica != nil {
		return s.replica.Shared.DeriveKey("receipts")[:]
	}

	path := filepath.Join(s.opts.Dir, datadir.FileReceiptKey)
	fresh := []byte(secret.New("").Reveal())
	key, err := durable.ReadUserSecretFile(path, 1<<10)
	if err == nil && len(key) == len(fresh) {
		return key
	}

	if err := durable.WriteFile(path, fresh, 0o600); err != nil { // the plane must also start on a full disk
		s.opts.Log.Warn("cannot save the key for receipts, so a rollback of the store may go unnoticed", "error", err.Error())
	}

	return fresh
}

// RecoverRollback implements admin.Service.
func (s *Server) RecoverRollback(ctx context.Context, r restore.RecoverySource) (*restore.Report, error) {
	report, err := restore.RecoverRollback(ctx, s.store, r, time.Now())
	if err == nil {
		s.reloadEngines() // whether a rotation was undone depends on the files
	}
	return report, err
}

func (o OfflineAdmin) RecoverRollback(ctx context.Context, r restore.RecoverySource) (*restore.Report, error) {
	return restore.RecoverRollback(ctx, o.Store, r, time.Now())
}
