package install

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/text/printable"
)

// uninstaller is one uninstall over SSH in progress. Uninstall and UninstallHost differ in how they find the installation
// and decide about the machine record. removeAll does the rest for both.
type uninstaller struct {
	*linkedMachine
	onlyScope         string // the only scope to search, or ""
	orphanServiceHost string // the SSH destination if only the service is left there; otherwise ""
	teamKeys          *teamKeysRemover
}

// Uninstall stops agentd, removes the service, deletes the machine record, removes the
// files and removes the link. After an interruption, it can be run again. It refuses if
// the machine has workspaces or running sessions, unless AcceptLostWork is set.
func (e *Env) Uninstall(ctx context.Context, l sshlink.Link) (*wire.InstallResult, error) {
	op := &uninstaller{linkedMachine: e.newLinkedMachine(l)}
	disconnect, err := op.connect(ctx, op.openInstallation)
	switch {
	case steps.HasCode(err, codeNotInstalled), steps.HasCode(err, "row_mismatch"):
		err = op.deleteOnlyRecord(ctx, err)
	case err == nil:
		defer disconnect()
		err = op.checkAndRemove(ctx)
	}
	if err != nil {
		return op.runner.Result, err
	}

	return op.runner.Result, e.Links.Forget(ctx, l.MachineID)
}

// openInstallation is the openFunc of an uninstall. If the data directory is gone, it returns the service that is left.
func (op *uninstaller) openInstallation(ctx context.Context, host *installationFinder) (*steps.Installation, error) {
	inst, err := host.findExisting(ctx, op.onlyScope)
	op.teamKeys = op.env.newTeamKeysRemover(host)
	if steps.HasCode(err, codeNotInstalled) {
		service, orphanErr := host.findOrphanService(ctx, op.onlyScope)
		if service == nil {
			return nil, cmp.Or(orphanErr, err)
		}
		op.orphanServiceHost = host.conn.currentConn().Config.String()
		return service, orphanErr
	}
	if err != nil {
		return nil, err
	}

	if err := inst.LockForRemoval(ctx); err != nil {
		return nil, err
	}

	inst.ResolveRuntimeDir()
	return inst, inst.ClaimForHost(ctx)
}

// checkAndRemove uninstalls a linked machine whose installation was found on the host.
func (op *uninstaller) checkAndRemove(ctx context.Context) error {
	if err := op.checkMayDelete(ctx, nil); err != nil {
		return err
	}

	if !op.env.AcceptLostWork {
		name := printable.ShellCommand(cmp.Or(op.link.MachineName, op.link.MachineID))
		noWork := func(ctx context.Context) error { return op.inst.RequireNoWork(ctx, name, "") }
		if err := op.runner.RunSimpleStep(ctx, "work", noWork); err != nil {
			return err
		}
	}

	return op.removeAll(ctx, op.deleteMachineRecord)
}

// removeAll removes the service, the team's keys and the files. deleteRecord is the step "delete".
func (op *uninstaller) removeAll(ctx context.Context, deleteRecord func(context.Context) (bool, string, error)) error {
	op.teamKeys.ownDir = op.inst.Dirs.Data
	isHomeShared, err := op.teamKeys.check(ctx)
	if err != nil {
		return err
	}

	unregister := func(ctx context.Context) (bool, string, error) {
		return op.inst.UnregisterOrSelfUninstall(ctx, op.env.AcceptLostWork)
	}
	if err := op.runner.RunStep(ctx, "service", unregister); err != nil {
		return err
	}

	if err := op.runner.RunStep(ctx, "delete", deleteRecord); err != nil {
		if ctx.Err() != nil {
			err = steps.AddHint(err, "to continue, run the same command again")
		}
		return steps.AddHint(err, "the service is already removed; to restore it, run: "+op.inst.InstallCommand())
	}

	// The keys go before the files, so that a repeated uninstall still finds the installation. In a shared home they go last, so
	// that the last of several parallel uninstalls finds no other.
	if !isHomeShared {
		if err := op.teamKeys.run(ctx, op.runner, op.link.UninstallCommand()); err != nil {
			return err
		}
	}

	if !op.env.AcceptLostWork {
		if err := op.inst.KeepRemovedWorkspaceWork(ctx, op.runner); err != nil {
			return err
		}
	}

	if err := op.runner.RunStep(ctx, "files", op.inst.RemoveFiles); err != nil || !isHomeShared {
		return err
	}
	return op.teamKeys.run(ctx, op.runner, op.link.UninstallCommand())
}

// deleteOnlyRecord uninstalls a machine whose installation is not on the host. `missing` says why.
func (op *uninstaller) deleteOnlyRecord(ctx context.Context, missing error) error {
	if err := op.checkMayDelete(ctx, missing); err != nil {
		return err
	}
	if err := op.runner.RunStep(ctx, "delete", op.deleteMachineRecord); err != nil {
		return err
	}
	return op.runner.RunStep(ctx, "files", func(context.Context) (bool, string, error) {
		return true, "only the machine record was deleted, because " + missing.Error(), nil
	})
}

func (op *uninstaller) deleteMachineRecord(ctx context.Context) (bool, string, error) {
	_, err := op.env.Plane.Delete(ctx, op.link.MachineID)
	if steps.IsMachineUnknown(err) {
		return true, "already deleted", nil
	}
	return false, op.link.MachineID, err
}

// checkMayDelete returns an error if the uninstall cannot or should not delete the machine record. It runs before
// anything is removed. `missing` says why the machine's installation was not found, and is nil if it was
// found.
func (op *uninstaller) checkMayDelete(ctx context.Context, missing error) error {
	row, err := op.env.Plane.Machine(ctx, op.link.MachineID)
	switch {
	case steps.IsMachineUnknown(err):
		return nil
	case err != nil:
		return err
	case op.orphanServiceHost != "" && IsReportedRunning(row):
		return fault.New(fault.Refused, "agent_elsewhere",
			"nothing was removed: the agent's files at %s are missing, but %s checked in with the plane recently", op.orphanServiceHost, row.Name).
			WithHint("to remove only the service, run: %s\nto delete the record, run: fleet delete %s",
				command.Quote(op.link.UninstallCommand()...), row.ID)
	case missing != nil && IsReportedRunning(row):
		return fault.New(fault.Refused, "agent_elsewhere", "nothing was removed: %v, but %s checked in with the plane recently", missing, row.Name).
			WithHint("to set the correct destination, run: fleet host link %s HOST\nto delete only the record, run: fleet delete %s", row.ID, row.ID)
	}

	me, err := op.env.Whoami(ctx)
	if err == nil && me.Kind == "token" {
		return fault.New(fault.Refused, wire.CodeForbidden, "nothing was removed: an automation token cannot delete a machine")
	}
	if err == nil && me.Role == wire.RoleMember && me.Name != row.Owner {
		return fault.New(fault.Refused, wire.CodeForbidden, "nothing was removed: the machine belongs to another user").
			WithHint("ask %s, an operator or an owner of the plane", row.Owner)
	}

	return err
}
