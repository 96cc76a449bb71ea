package setup

import (
	"context"
	"path/filepath"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/datadir"
)

// isJoinedReplica reports whether this host runs only a replica of a plane that was created elsewhere. The host that
// created the plane has a depot or its old plane.db. Without either, it is no different from the other replicas.
func isJoinedReplica() bool {
	has := func(name string) bool { return exists(filepath.Join(PlaneDir, name)) }
	return has(datadir.FileReplicaKey) && !has(datadir.FileStore) && !exists(depotSettingsFile)
}

// errOnReplica refuses work that needs the depot.
func errOnReplica(what, command string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "cannot %s on a replica that has no depot", what).
		WithHint("on the host that runs the depot, run: %s", command)
}

// setUpReplica is Run for a joined replica. A depot here would be a second, empty one under the team's URL. Invitations
// and backups include the depot, so they stay on its host too.
func (inst *installer) setUpReplica(ctx context.Context) (*Result, error) {
	switch {
	case inst.NewInvitation:
		return nil, errOnReplica("write an invitation", "sudo planed setup --new-invitation")
	case inst.NewRecoveryKey:
		return nil, errOnReplica("write a recovery key", "sudo planed setup --new-recovery-key")
	}

	if err := runSteps(ctx, inst.checkNoUnfinishedRestore, inst.loadOldAndNewLayout); err != nil {
		return nil, err
	}
	inst.newLayout.depotURL = ""

	err := runSteps(ctx, inst.checkUnits, inst.checkURLChangeAllowed, inst.checkPorts, inst.checkNotifyPrerequisites, CheckDatabase,
		inst.withRollback(inst.installPrograms, inst.ensureAuditSink, inst.startPlane),
		inst.withRollback(inst.configureNotifier))
	if err != nil {
		return nil, err
	}

	inst.ReportStep("replica", "this host runs no depot and makes no backups; to start a separate, empty depot here, pass --depot-url")
	return &Result{Plane: inst.plane, PublicPorts: []string{portOf(inst.newLayout.planeURL)}}, ctx.Err()
}
