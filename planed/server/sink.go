package server

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/rollback"
	"fleet.example/fleet/planed/store"
)

// openAuditSink compares the audit sink with the store before the plane serves, so that a rollback holds orders from the start.
func (s *Server) openAuditSink() error {
	path, ctx := s.opts.AuditSinkPath, context.Background()
	if path == "" {
		return nil
	}

	head, err := s.store.AuditHead(ctx)
	if err != nil {
		return err
	}

	if s.auditSink, err = audit.OpenSink(path, head); err != nil {
		return err
	}

	last := s.auditSink.LastEntryAtOpen()
	if last.Hash == "" {
		return nil
	}

	next, err := s.store.Audit(ctx, store.AuditFilter{AfterSeq: last.Seq, Limit: 1})
	if err != nil {
		return err
	}

	if len(next.Entries) == 1 && next.Entries[0].Seq > last.Seq+1 {
		return fault.New(fault.Refused, "audit_truncated",
			"audit entries %d to %d were removed before they were copied to %s", last.Seq+1, next.Entries[0].Seq-1, path).
			WithHint("append the missing entries to %[1]s from a file that planed audit export wrote earlier, or move %[1]s away so that planed starts a new copy", path)
	}

	contained, err := rollback.LogContains(ctx, s.store, audit.HeadAt(last))
	if err == nil && !contained {
		s.auditSink.ResetAfterDivergence(ctx, auditSource{s}, head) // after an error, Sink.Run tries again and reports it
	}

	return err
}

// auditSource provides the audit log of the store to a sink.
type auditSource struct{ *Server }

func (a auditSource) EntriesAfter(ctx context.Context, seq uint64) (wire.Audit, <-chan struct{}, error) {
	changed := a.store.AuditChanged() // subscribe before reading, so that no new entry is missed
	doc, err := a.store.Audit(ctx, store.AuditFilter{AfterSeq: seq, Limit: 200})
	return doc, changed, err
}

// RenameDivergedSinkFile records the evidence before it renames the file, so that a crash loses neither. An entry's time
// serves as its epoch, so a file from before a restore raises no alarm.
func (a auditSource) RenameDivergedSinkFile(ctx context.Context, last wire.AuditEntry) error {
	path, err := filepath.Abs(a.opts.AuditSinkPath)
	if err != nil {
		return err
	}

	aside := restore.NextNumberedPath(path + ".before-restore")
	if isOwn := !last.At.Before(a.opts.Plane.CreatedAt.Time); isOwn { // an earlier plane on this host may have left the file
		if err := a.rollbackDetector.RecordEvidence(ctx, store.RollbackEvidence{Epoch: last.At.UnixMilli(),
			LostEntrySeq: last.Seq, Witness: "audit sink", LogPath: aside}); err != nil {
			return err
		}
	}

	if err := durable.Rename(path, aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	a.opts.Log.Warn("the audit sink contains entries that the store does not; starting a new copy", "previous", aside)
	return nil
}
