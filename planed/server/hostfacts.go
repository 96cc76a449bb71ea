package server

import (
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/datadir"
)

// waitsForNotifier starts the entry of admin.Replica.Waiting for a failing notifier. Released replicas write the same text.
const waitsForNotifier = "its notification program: "

// waitsForGateSource is the entry of admin.Replica.Waiting for a reverted gate token file.
const waitsForGateSource = "an update of the deployment that reverted its gate token file"

// addHostFacts implements api.Config.AddHostFacts.
func (s *Server) addHostFacts(doc *wire.Overview) {
	doc.Backup = s.lastBackup()
	doc.LowDisk = s.lowDisk()
	doc.CannotNotify = s.cannotNotify()
	doc.GateReverted = (s.gate != nil && s.gate.Reverted()) || s.anyReplicaWaitsFor(waitsForGateSource)
}

// lastBackup returns nil if the administrator arranges the backups.
func (s *Server) lastBackup() *wire.BackupState {
	last, isOn := datadir.LastBackup(s.opts.Dir)
	if !isOn && !s.opts.ExpectsBackups {
		return nil
	}
	return &wire.BackupState{At: wire.TimeOf(last.At), BeforeRotation: last.BeforeRotation}
}

// lowDisk returns nil for a replica, which cannot see the disk of its database.
func (s *Server) lowDisk() *wire.LowDisk {
	var disk syscall.Statfs_t
	if s.replica != nil || syscall.Statfs(s.opts.Dir, &disk) != nil || disk.Blocks == 0 {
		return nil
	}
	free := int64(disk.Bavail) * int64(disk.Bsize)
	auditLog := s.store.Stats().AuditBytes
	if !attention.DiskIsLow(free, int64(disk.Blocks)*int64(disk.Bsize), auditLog) {
		return nil
	}
	return &wire.LowDisk{FreeBytes: free, AuditBytes: auditLog}
}

// cannotNotify also asks the other replicas, because only one of them sends.
func (s *Server) cannotNotify() bool {
	if s.replica == nil {
		return s.notifier != nil && s.notifier.Failure() != ""
	}
	return s.anyReplicaWaitsFor(waitsForNotifier)
}

func (s *Server) anyReplicaWaitsFor(prefix string) bool {
	matches := func(reason string) bool { return strings.HasPrefix(reason, prefix) }
	return s.replica != nil && slices.ContainsFunc(s.replica.Replicas(), func(r admin.Replica) bool {
		return r.State == admin.ReplicaServing && slices.ContainsFunc(r.Waiting, matches)
	})
}
