package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// Status implements admin.Service.
func (s *Server) Status(ctx context.Context) (admin.Status, error) {
	st, head, rot, err := s.storeStatus(ctx)
	if err != nil && s.replica == nil {
		return admin.Status{}, err
	}

	o := s.opts
	out := admin.Status{
		Schema: admin.SchemaStatus, URL: s.urlSetting.Advertised(), Version: o.Version, PID: os.Getpid(),
		StartedAt:        wire.Time{Time: s.startedAt},
		CheckInIntervalS: o.Policy.CurrentInterval().Seconds(),
		CheckInMinGapS:   o.Policy.MinInterval().Seconds(), TestIntervalFloorS: o.Policy.TestMinInterval.Seconds(),
		Machines: st.Machines, MachineTombstones: st.Tombstones, Persons: st.Persons, Tokens: st.Tokens,
		Connections: s.openConns.Load(), MaxKeepConnections: o.MaxKeepAliveConns,
		StoreBytes: st.SizeBytes, StoreQueuedOps: st.QueuedWrites, StoreWriteError: st.WriteError, StoreFlushedAt: wire.TimeOrNil(st.LastFlush),
		AuditHead: head, AuditEntries: st.AuditEntries, AuditBytes: st.AuditBytes,
	}

	if _, own := s.certs.(*authority); own {
		out.CAPin = ca.Pin(s.authority.Current().Root)
	}
	if c, err := s.certs.ServerCertificate(); err == nil && c.Leaf != nil {
		out.CertificateExpiresAt = wire.TimeOrNil(c.Leaf.NotAfter)
	}
	if s.replica != nil {
		out.Replicas = s.replica.ReplicaStatuses()
	}
	if err != nil { // still return the status: it matters most while the database is unreachable
		out.StoreWriteError, out.StoreUnreadable = err.Error(), true
	} else if s.gate != nil {
		g := &admin.GateStatus{TargetVersion: rot.TargetVersion(), RetiringVersion: rot.RetiringVersion(), Problem: s.gateEngine.LastPassError()}
		if rot.Running() {
			g.RotationStep = rot.Run.Step
		}
		n, since := s.gate.Refusals.Recent(time.Now(), o.Policy.AbsenceTimeout())
		g.RefusedRequests, g.RefusedSince = n, wire.TimeOrNil(since)
		out.Gate = g
	}
	if err == nil {
		timeline, _ := s.store.Timeline(ctx) // the status is useful without it
		out.StoreRolledBack = timeline.UnresolvedRollback != nil
	}

	out.Expiring = s.expiring(ctx)
	out.Destinations = s.destinationStatuses(ctx, !out.StoreUnreadable)
	if s.notifier != nil {
		out.NotifyError = s.notifier.LastSendError()
	}

	if s.auditSink != nil {
		if err := s.auditSink.Err(); err != nil {
			out.AuditSinkError = err.Error()
		}
	}

	return out, nil
}

// storeStatus reads the store statistics, audit head and gate rotation state for Status.
func (s *Server) storeStatus(ctx context.Context) (st store.Stats, head wire.AuditHead, gate rotation.State, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if head, err = s.store.AuditHead(ctx); err == nil {
		gate, err = s.store.RotationState(ctx, wire.MaterialGate)
		st = s.store.Stats()
	}
	return st, head, gate, err
}

// CheckStore implements admin.Service.
func (s *Server) CheckStore(ctx context.Context) (admin.StoreCheckReport, error) {
	return verifyStore(ctx, s.store)
}

func verifyStore(ctx context.Context, st store.Maintenance) (admin.StoreCheckReport, error) {
	problems, err := st.Verify(ctx)
	if err != nil {
		return admin.StoreCheckReport{}, err
	}
	if problems == nil {
		problems = []string{}
	}
	return admin.StoreCheckReport{Schema: admin.SchemaCheckReport, OK: len(problems) == 0, Problems: problems}, nil
}

// Backup implements admin.Service.
func (s *Server) Backup(ctx context.Context, w io.Writer) error { return s.store.Backup(ctx, w) }

// ExportAudit implements admin.Service.
func (s *Server) ExportAudit(ctx context.Context, w io.Writer) error {
	return exportAudit(ctx, s.store, w)
}

// exportPageSize is how many entries exportAudit reads at once.
const exportPageSize = 1000

func exportAudit(ctx context.Context, st store.Auditor, w io.Writer) error {
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	for after := uint64(0); ; {
		doc, err := st.Audit(ctx, store.AuditFilter{AfterSeq: after, Limit: exportPageSize})
		if err != nil {
			return err
		}

		for _, e := range doc.Entries {
			if err := out.Encode(e); err != nil {
				return err
			}
			after = e.Seq
		}

		if len(doc.Entries) < exportPageSize {
			return ctx.Err()
		}
	}
}

// PruneAudit implements admin.Service. It refuses to remove entries that the audit sink has not copied
// yet.
func (s *Server) PruneAudit(ctx context.Context, first uint64, through wire.AuditHead) (admin.AuditPruned, error) {
	if s.auditSink != nil && s.auditSink.CopiedSeq() < through.Seq {
		return admin.AuditPruned{}, fault.New(fault.Refused, wire.CodeConflict,
			"cannot remove these entries: the audit sink has copied only the entries up to %d", s.auditSink.CopiedSeq()).
			WithHint("run planed status to see the sink's error, or use --before %d", s.auditSink.CopiedSeq()+1)
	}
	if err := s.checkSinksCopied(through.Seq); err != nil {
		return admin.AuditPruned{}, err
	}
	return pruneAudit(ctx, s.store, first, through)
}

func pruneAudit(ctx context.Context, st store.Auditor, first uint64, through wire.AuditHead) (admin.AuditPruned, error) {
	n, err := st.PruneAudit(ctx, store.AuditPrune{Actor: "local:audit-prune", At: time.Now(), FirstExportedSeq: first, Through: through})
	if errors.Is(err, store.ErrAuditCopyMismatch) {
		err = fault.New(fault.Refused, "audit_not_exported", "%s", err).WithHint("export the log again with planed audit export")
	}
	return admin.AuditPruned{Schema: admin.SchemaPruned, RemovedCount: n, PrunedThrough: through}, err
}

// InviteRecoveryOwner implements admin.Service.
func (s *Server) InviteRecoveryOwner(ctx context.Context, owner string, alone bool) (admin.RecoveredOwner, error) {
	s.opts.Log.Warn("creating an invitation for an owner", "owner", owner)
	return recoverOwner(ctx, s.store, s.opts.Dir, owner, alone)
}

func recoverOwner(ctx context.Context, st store.Store, dir, owner string, alone bool) (admin.RecoveredOwner, error) {
	if err := wire.CheckName(owner); err != nil {
		return admin.RecoveredOwner{}, err
	}

	file, err := datadir.InviteOwner(ctx, st, dir, owner, "local:recover-owner", alone, time.Now())
	if errors.Is(err, store.ErrLocked) {
		err = fault.New(fault.Refused, wire.CodeConflict, "cannot create an invitation: user %s is locked", owner).
			WithHint("invite another owner with --owner NAME; that owner can then run fleet person unlock %s", owner)
	}
	if err != nil {
		return admin.RecoveredOwner{}, err
	}

	out := admin.RecoveredOwner{Schema: admin.SchemaRecovered, Owner: owner, InviteFile: file, InvitedAlone: alone}
	all, _, err := st.Persons(ctx, time.Now())
	for _, p := range all {
		switch {
		case p.Name == owner:
			for _, k := range p.Keys {
				out.RemainingKeys = append(out.RemainingKeys, admin.OwnerKey{Fingerprint: k.Fingerprint, AddedAt: wire.Time{Time: k.AddedAt}})
			}
		case p.Role == wire.RoleOwner && p.LockedAt.IsZero():
			out.OtherOwners = append(out.OtherOwners, p.Name)
		}
	}

	return out, err
}

// OfflineAdmin implements admin.Maintenance for use while the plane is stopped.
type OfflineAdmin struct {
	Dir   string
	Store store.Store
}

func (o OfflineAdmin) CheckStore(ctx context.Context) (admin.StoreCheckReport, error) {
	return verifyStore(ctx, o.Store)
}
func (o OfflineAdmin) Backup(ctx context.Context, w io.Writer) error { return o.Store.Backup(ctx, w) }
func (o OfflineAdmin) ExportAudit(ctx context.Context, w io.Writer) error {
	return exportAudit(ctx, o.Store, w)
}
func (o OfflineAdmin) PruneAudit(ctx context.Context, first uint64, through wire.AuditHead) (admin.AuditPruned, error) {
	return pruneAudit(ctx, o.Store, first, through)
}
func (o OfflineAdmin) InviteRecoveryOwner(ctx context.Context, owner string, alone bool) (admin.RecoveredOwner, error) {
	return recoverOwner(ctx, o.Store, o.Dir, owner, alone)
}
