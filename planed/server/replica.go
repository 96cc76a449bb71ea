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
	"fleet.example/fleet/planed/replica"
	"fleet.example/fleet/planed/store/postgres"
)

// replicaState holds the Server fields that are used only when the plane runs as a replica on PostgreSQL.
type replicaState struct {
	replica.Instance
	files   replica.Files
	tickets replica.TicketKeys

	mu        sync.Mutex
	reloadErr error // error from the last reload of the shared CA files, or nil
}

// openReplica syncs the data directory with the other replicas. It does nothing unless the store is PostgreSQL.
func (s *Server) openReplica() error {
	o, ctx := s.opts, context.Background()
	if dsnFile, err := datadir.DSNFile(o.Dir); dsnFile == "" {
		return err
	}

	shared, err := replica.OpenSharedState(ctx, s.store, o.Dir)
	if err != nil {
		return err
	}

	s.replica = &replicaState{Instance: replica.Instance{Shared: shared, Log: o.Log, CatchUp: s.catchUp, Describe: s.replicaReport},
		files: replica.Files{Shared: shared, Dir: o.Dir, Log: o.Log}}
	if err := s.replica.files.Publish(ctx); err != nil {
		return err
	}

	s.replica.files.OnUpdated = s.readSharedFiles
	o.Plane, err = datadir.Load(o.Dir)
	return err
}

// readSharedFiles reloads plane.json and the CA files after they have changed.
func (s *Server) readSharedFiles() {
	p, err := datadir.Load(s.opts.Dir)
	if err == nil {
		s.url.StagePlane(p)
		err = s.authority.load()
	}
	if err != nil {
		s.opts.Log.Error("cannot read the shared certificate authority, keeping the previous one", "error", err.Error())
	}

	for _, e := range s.engines {
		e.Kick()
	}

	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	s.replica.reloadErr = err
}

// publishFiles publishes local changes to the shared files, so that the other replicas get them.
func (s *Server) publishFiles() {
	if s.replica == nil {
		return
	}
	if err := s.replica.files.Publish(context.Background()); err != nil {
		s.opts.Log.Error("cannot share the files with the other replicas yet", "error", err.Error())
	}
	s.readSharedFiles()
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
	s.rollbackDetector.Receipt(ctx) // judges the previous one; after an error, the next round does
	if err := s.replica.files.Pull(ctx); err != nil {
		return err
	}
	for _, e := range s.engines {
		if err := e.CatchUp(ctx); err != nil {
			return err
		}
	}
	return s.replica.tickets.Rotate(ctx, s.replica.Shared, time.Now())
}

func (s *Server) replicaReport() admin.Replica {
	o := s.opts
	given := map[bool]string{true: "set", false: "not set"}
	r := admin.Replica{Name: o.Replica, Version: o.Version, StartedAt: wire.Time{Time: s.startedAt}, Accepts: map[string][]int64{}, Waiting: []string{},
		Settings: map[string]string{
			"check-interval": o.Policy.Interval.String(), "test-floor": o.Policy.TestFloor.String(), "certificate-life": o.CertificateLifetime.String(),
			"mtls-url": cmp.Or(o.MTLSURL, given[false]), "gate-token-file": given[o.GateFile != ""], "tls-cert": given[o.CertFile != ""],
			"check-rate": fmt.Sprint(o.CheckInRate), "require-touch": given[o.RequireTouch], "notify": given[o.NotifyProgram != ""],
		}}

	for _, e := range s.engines {
		accepted, waiting := e.Progress()
		r.Accepts[e.Kind] = append([]int64{}, accepted...)
		if problem := e.Problem(); problem != "" && s.store.Ping(context.Background()) == nil { // database errors are reported separately
			waiting = "a repair: " + problem
		}
		if waiting != "" {
			r.Waiting = append(r.Waiting, fmt.Sprintf("%s (%s rotation)", waiting, e.Kind))
		}
	}

	if s.sink != nil {
		r.AuditCopied = new(s.sink.CopiedSeq())
		if err := s.sink.Err(); err != nil {
			r.Waiting = append(r.Waiting, "its audit sink: "+err.Error())
		}
	}

	if s.notifier != nil && s.notifier.LastSendError() != "" {
		r.Waiting = append(r.Waiting, waitsForNotifier+s.notifier.LastSendError())
	}
	if s.gate != nil && s.gate.RecentlyReverted() {
		r.Waiting = append(r.Waiting, waitsForGateSource)
	}

	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()

	if err := s.replica.reloadErr; err != nil {
		r.Waiting = append(r.Waiting, "a successful reload of the shared CA files ("+err.Error()+"); fix that error, then send SIGHUP")
	}

	return r
}

// joinReplicas announces this replica to the others. Differing settings cause only a warning, because operators
// change settings one replica at a time.
func (s *Server) joinReplicas() error {
	err := s.replica.Join(context.Background())
	for _, d := range admin.SettingDifferences(s.replica.Replicas()) {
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
	for _, e := range s.engines {
		e.Withdraw(ctx)
	}
	s.replica.Leave(ctx)
}

// checkSinksCopied returns an error if any replica's audit sink has not yet copied entry number seq.
func (s *Server) checkSinksCopied(seq uint64) error {
	if s.replica == nil {
		return nil
	}
	for _, r := range s.replica.Replicas() {
		if r.AuditCopied != nil && *r.AuditCopied < seq {
			return fault.New(fault.Refused, wire.CodeConflict,
				"cannot remove these entries: the audit sink of the replica %s has copied only the entries up to %d", r.Name, *r.AuditCopied).
				WithHint("run planed status to see the state of that replica, or use --before %d", *r.AuditCopied+1)
		}
	}
	return nil
}
