package server

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/destination"
	"fleet.example/fleet/planed/replica"
	"fleet.example/fleet/planed/store/postgres"
)

// replicaState holds the Server fields that are used only when the plane runs as a replica on PostgreSQL.
type replicaState struct {
	replica.Instance
	fileSyncer replica.FileSyncer
	tickets    replica.TicketKeys

	mu          sync.Mutex
	caReloadErr error // error from the last reload of the shared CA files, or nil
}

// openReplica syncs the data directory with the other replicas. It does nothing unless the store is PostgreSQL.
func (s *Server) openReplica() error {
	o, ctx := s.opts, context.Background()
	if dsnFile, err := datadir.DSNFilePath(o.Dir); dsnFile == "" {
		return err
	}

	shared, err := replica.OpenSharedState(ctx, s.store, o.Dir)
	if err != nil {
		return err
	}

	s.replica = &replicaState{Shared: shared, Log: o.Log, ReloadCachedState: s.catchUp, BuildReport: s.replicaReport,
		fileSyncer: replica.FileSyncer{Shared: shared, Dir: o.Dir, Log: o.Log}}
	if err := s.replica.RequireSupportedPeers(ctx, o.ReplicaName); err != nil {
		return err
	}
	if err := s.replica.fileSyncer.Publish(ctx); err != nil {
		return err
	}

	s.replica.fileSyncer.OnUpdated = s.reloadPlaneAndCA
	o.Plane, err = datadir.LoadPlaneConfig(o.Dir)
	return err
}

// reloadPlaneAndCA reloads plane.json and the CA files after they have changed.
func (s *Server) reloadPlaneAndCA() {
	p, err := datadir.LoadPlaneConfig(s.opts.Dir)
	if err == nil {
		s.urlSetting.SetPlaneConfig(p)
		err = s.authority.reloadFiles()
	}
	if err != nil {
		s.opts.Log.Error("cannot read the shared certificate authority, keeping the previous one", "error", err.Error())
	}

	for _, e := range s.rotationEngines {
		e.Kick()
	}

	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	s.replica.caReloadErr = err
}

// publishSharedFiles publishes local changes to the shared files, so that the other replicas get them.
func (s *Server) publishSharedFiles() {
	if s.replica == nil {
		return
	}
	if err := s.replica.fileSyncer.Publish(context.Background()); err != nil {
		s.opts.Log.Error("cannot share the files with the other replicas yet", "error", err.Error())
	}
	s.reloadPlaneAndCA()
}

// reloadDatabaseLogin reads the password of the database again. It does nothing unless the store is PostgreSQL.
func (s *Server) reloadDatabaseLogin() {
	shared, ok := s.store.(*postgres.Store)
	if !ok {
		return
	}
	if err := datadir.ReloadDSN(context.Background(), s.opts.Dir, shared); err != nil {
		s.opts.Log.Error("cannot reload the connection string, keeping the previous one", "error", err.Error())
		return
	}
	s.opts.Log.Info("connection string reloaded")
}

func (s *Server) catchUp(ctx context.Context) error {
	s.rollbackDetector.RecentReceipt(ctx) // judges the previous one; after an error, the next round does
	if err := s.replica.fileSyncer.Pull(ctx); err != nil {
		return err
	}
	for _, e := range s.rotationEngines {
		if err := e.CatchUp(ctx); err != nil {
			return err
		}
	}
	return s.replica.tickets.Rotate(ctx, s.replica.Shared, time.Now())
}

func (s *Server) replicaReport() admin.Replica {
	o := s.opts
	given := map[bool]string{true: "set", false: "not set"}
	r := admin.Replica{Name: o.ReplicaName, Version: o.Version, StartedAt: wire.Time{Time: s.startedAt},
		AcceptsVersions: map[string][]int64{}, WaitingFor: []string{},
		ServeSettings: map[string]string{
			"check-interval": o.Policy.ConfiguredInterval.String(), "test-floor": o.Policy.TestMinInterval.String(),
			"certificate-life": o.CertificateLifetime.String(), "mtls-url": cmp.Or(o.MTLSURL, given[false]),
			"gate-token-file": given[o.GateTokenFile != ""], "tls-cert": given[o.CertFile != ""],
			"check-rate": fmt.Sprint(o.TargetCheckInRate), "require-touch": given[o.RequireTouch], "notify": given[o.NotifyProgram != ""],
			"notify-destinations": destination.Summarize(o.NotifyDestinations),
		}}

	r.Depot = o.DepotWatch.Health()
	r.FailingDestinations = s.ownFailingDestinations()

	for _, e := range s.rotationEngines {
		accepted, waiting := e.Progress()
		r.AcceptsVersions[e.SettingKind] = append([]int64{}, accepted...)
		if problem := e.LastPassError(); problem != "" && s.store.Ping(context.Background()) == nil { // database errors are reported separately
			waiting = "a repair: " + problem
		}
		if waiting != "" {
			r.WaitingFor = append(r.WaitingFor, fmt.Sprintf("%s (%s rotation)", waiting, e.SettingKind))
		}
	}

	if s.auditSink != nil {
		r.AuditCopiedSeq = new(s.auditSink.CopiedSeq())
		if err := s.auditSink.Err(); err != nil {
			r.WaitingFor = append(r.WaitingFor, "its audit sink: "+err.Error())
		}
	}

	if s.notifier != nil && s.notifier.LastSendError() != "" {
		r.WaitingFor = append(r.WaitingFor, waitsForNotifier+s.notifier.LastSendError())
	}
	if s.gate != nil && s.gate.FilesRecentlyReverted() {
		r.WaitingFor = append(r.WaitingFor, waitsForGateSource)
	}

	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()

	if err := s.replica.caReloadErr; err != nil {
		r.WaitingFor = append(r.WaitingFor, "a successful reload of the shared CA files ("+err.Error()+"); fix that error, then send SIGHUP")
	}

	return r
}

// joinReplicas announces this replica to the others. Differing settings cause only a warning, because operators
// change settings one replica at a time.
func (s *Server) joinReplicas() error {
	err := s.replica.Join(context.Background())
	for _, d := range admin.SettingDifferences(s.replica.ReplicaStatuses()) {
		s.opts.Log.Warn("the replicas have different settings", "setting", d)
	}
	return err
}

// leaveReplicas tells the other replicas not to wait for this one. Errors are ignored, because the others will
// notice anyway that it has stopped reporting.
func (s *Server) leaveReplicas() {
	if s.replica == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, e := range s.rotationEngines {
		e.WithdrawReplicaReport(ctx)
	}
	s.replica.Leave(ctx)
}

// checkSinksCopied returns an error if any replica's audit sink has not yet copied entry number seq.
func (s *Server) checkSinksCopied(seq uint64) error {
	if s.replica == nil {
		return nil
	}
	for _, r := range s.replica.ReplicaStatuses() {
		if r.AuditCopiedSeq != nil && *r.AuditCopiedSeq < seq {
			return fault.New(fault.Refused, wire.CodeConflict,
				"cannot remove these entries: the audit sink of the replica %s has copied only the entries up to %d", r.Name, *r.AuditCopiedSeq).
				WithHint("run planed status to see the state of that replica, or use --before %d", *r.AuditCopiedSeq+1)
		}
	}
	return nil
}
