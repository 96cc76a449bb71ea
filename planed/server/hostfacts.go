package server

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/datadir"
)

// waitsForNotifier starts the entry of admin.Replica.WaitingFor for a failing notifier. Released replicas write the same text.
const waitsForNotifier = "its notification program: "

// waitsForGateSource is the entry of admin.Replica.WaitingFor for a reverted gate token file.
const waitsForGateSource = "an update of the deployment that reverted its gate token file"

// addHostFacts implements api.Config.AddServerHealth.
func (s *Server) addHostFacts(doc *wire.Overview) {
	doc.Backup = s.lastBackup()
	doc.LowDisk = s.lowDisk()
	doc.CannotNotify = s.isNotifierFailing()
	doc.FailingDestinations = s.failingDestinations()
	doc.Depot = s.depotHealth()
	revertedHere := s.gate != nil && s.gate.FilesRecentlyReverted()
	doc.GateFileReverted = revertedHere || s.anyReplicaWaitsFor(waitsForGateSource)
}

// lastBackup returns nil if the administrator arranges the backups.
func (s *Server) lastBackup() *wire.BackupState {
	last, isOn := datadir.LastBackup(s.opts.Dir)
	if !isOn && !s.opts.ExpectsBackups {
		return nil
	}
	if last.PredatesRotation {
		s.requestBackupAfterRotation()
	}
	return &wire.BackupState{At: wire.TimeOrNil(last.At), TakenBeforeRotation: last.PredatesRotation}
}

// lowDisk returns nil for a replica, which cannot see the disk of its database.
func (s *Server) lowDisk() *wire.LowDisk {
	disk, _ := diskspace.Of(s.opts.Dir)
	if s.replica != nil || disk.TotalBytes == 0 {
		return nil
	}

	auditLog := s.store.Stats().AuditBytes
	fewBytes := attention.DiskIsLow(disk.FreeBytes, disk.TotalBytes, auditLog)
	if !fewBytes && !disk.IsLowOnInodes() {
		return nil
	}
	return &wire.LowDisk{FreeBytes: disk.FreeBytes, AuditLogBytes: auditLog, OnlyInodesLow: !fewBytes}
}

// isNotifierFailing also asks the other replicas, because only one of them sends.
func (s *Server) isNotifierFailing() bool {
	if s.replica == nil {
		return s.notifier != nil && s.notifier.LastSendError() != ""
	}
	return s.anyReplicaWaitsFor(waitsForNotifier)
}

// depotHealth also asks the other replicas, because usually only one of their hosts has a depot. It prefers bad news.
func (s *Server) depotHealth() *wire.DepotHealth {
	worst := s.opts.DepotWatch.Health()
	for _, r := range s.otherServingReplicas() {
		switch other := r.Depot; {
		case other == nil, worst.IsDown():
		case worst == nil, other.IsDown(), other.IsNearlyFull():
			worst = other
		}
	}
	return worst
}

func (s *Server) otherServingReplicas() (others []admin.Replica) {
	if s.replica == nil {
		return nil
	}

	for _, r := range s.replica.ReplicaStatuses() {
		if !r.Self && r.State == admin.ReplicaServing {
			others = append(others, r)
		}
	}
	return others
}

func (s *Server) anyReplicaWaitsFor(prefix string) bool {
	matches := func(reason string) bool { return strings.HasPrefix(reason, prefix) }
	return s.replica != nil && slices.ContainsFunc(s.replica.ReplicaStatuses(), func(r admin.Replica) bool {
		return r.State == admin.ReplicaServing && slices.ContainsFunc(r.WaitingFor, matches)
	})
}
