package install

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
)

// hostUninstaller is one uninstall at an SSH destination in progress.
type hostUninstaller struct {
	env               *Env
	conn              *ownedSSH
	ignoreMissing     bool
	requiredMachineID string
	onlyScope         string // the only scope to search, or ""

	// Set by "find".
	teamKeys         *teamKeysRemover
	inst             *steps.Installation
	admission        steps.Admission
	keepRecordReason string // why the machine record is not deleted, or ""
	// deleteRecordErr is set if the plane has refused to delete the record. The uninstall continues, and fails at its end.
	deleteRecordErr error
}

// UninstallHost is like Uninstall, but takes an SSH destination. It needs neither a link nor a machine record,
// so Env.Plane and Env.Links can be nil. It uses only the options Host, SSHFlags, Sudo, HostKeyConfirmation, Scope,
// UninstallOnlyID and IgnoreMissingAgent.
func (e *Env) UninstallHost(ctx context.Context, o Options) (*wire.InstallResult, error) {
	p := e.NewStepRunner(o.Host)
	op := &hostUninstaller{env: e, conn: e.newOwnedSSH(o.Host, o.SSHFlags), onlyScope: o.Scope,
		ignoreMissing: o.IgnoreMissingAgent, requiredMachineID: o.UninstallOnlyID}
	op.conn.sudo = o.Sudo
	defer op.close()

	contact := firstContact{op.conn, o.HostKeyConfirmation, p.Result}
	err := p.RunSteps(ctx, []steps.NamedStep{
		{Name: "connect", Do: contact.connect},
		{Name: "host-key", Do: contact.confirmHostKey},
		{Name: "find", Do: op.findInstallation},
	})
	if err == nil {
		_, err = op.teamKeys.check(ctx)
	}
	if err != nil {
		return p.Result, err
	}

	handleKeys := func() error {
		again := sshlink.Link{MachineID: op.admission.MachineID, Host: o.Host, SSHArgs: o.SSHFlags.Args()}
		if o.Sudo {
			again = again.WithSudo()
		}
		return op.teamKeys.run(ctx, p, again.UninstallCommand())
	}

	if op.inst == nil {
		return p.Result, handleKeys()
	}

	err = p.RunSteps(ctx, []steps.NamedStep{
		{Name: "work", Do: op.checkNoWork},
		{Name: "service", Do: op.removeService},
		{Name: "delete", Do: op.deleteRecordAndLink},
	})
	if err == nil && !e.AcceptLostWork {
		err = op.inst.KeepRemovedWorkspaceWork(ctx, p)
	}
	if err == nil {
		err = p.RunStep(ctx, "files", op.removeFiles)
	}
	if err == nil {
		err = handleKeys()
	}

	return p.Result, cmp.Or(err, op.deleteRecordErr)
}

func (op *hostUninstaller) close() {
	if op.inst != nil {
		op.inst.CloseManagerPlugin()
	}
	op.conn.close()
}

func (op *hostUninstaller) findInstallation(ctx context.Context) (bool, string, error) {
	host, err := op.env.newInstallationFinder(ctx, op.conn, sshlink.Link{})
	if err != nil {
		return false, "", err
	}

	op.inst, _, err = openToRemove(ctx, host, op.onlyScope)
	op.teamKeys = op.env.newTeamKeysRemover(host, op.inst)
	if op.ignoreMissing && steps.HasCode(err, codeNotInstalled) {
		return true, "no agent is installed", nil
	}
	if err != nil {
		return false, "", err
	}

	if op.admission, err = op.inst.ReadAdmission(ctx); err != nil {
		return false, "", err
	}
	if other := op.admission.MachineID; op.requiredMachineID != "" && other != "" && other != op.requiredMachineID {
		return false, "", fault.New(fault.Refused, wire.CodeConflict, "nothing was removed because the agent on the host is now %s, not %s", other, op.requiredMachineID)
	}

	op.keepRecordReason = op.whyRecordStays(ctx, op.admission)
	return false, op.inst.Dirs.Data, nil
}

func (op *hostUninstaller) checkNoWork(ctx context.Context) (bool, string, error) {
	if op.env.AcceptLostWork {
		return true, "", nil
	}
	err := op.inst.RequireNoWork(ctx, op.admission.MachineID, "")
	if steps.HasCode(err, "work_left") {
		err = fault.Of(err).WithHint("the workspaces and sessions are in %s; to uninstall anyway, use --accept-lost-work", op.inst.Dirs.Data)
	}
	return false, "", err
}

func (op *hostUninstaller) removeService(ctx context.Context) (bool, string, error) {
	return op.inst.UnregisterOrSelfUninstall(ctx, op.env.AcceptLostWork)
}

func (op *hostUninstaller) deleteRecordAndLink(ctx context.Context) (bool, string, error) {
	if op.keepRecordReason != "" {
		return true, "no record was deleted: " + op.keepRecordReason, nil
	}

	machine := op.admission.MachineID
	_, err := op.env.Plane.Delete(ctx, machine)
	if err != nil && !steps.IsMachineUnknown(err) {
		f := fault.Of(err)
		op.deleteRecordErr = fault.New(f.ExitStatus, f.Code, "the agent was removed, but the machine could not be deleted from the plane: %w", err).
			WithHint("fleet delete %s", machine)
		return true, "cannot delete " + machine + " from the plane: " + err.Error(), ctx.Err()
	}

	linkErr := op.env.Links.Forget(ctx, machine)
	if err != nil {
		return true, "already deleted", linkErr
	}

	return false, machine, linkErr
}

func (op *hostUninstaller) removeFiles(ctx context.Context) (bool, string, error) {
	return op.inst.RemoveFiles(ctx)
}

// whyRecordStays returns the reason to keep the machine record, or "" if the record should be deleted.
// Deleting needs care, because the machine ID comes only from the host's files, and the host may be a clone of
// a machine that is still in use.
func (op *hostUninstaller) whyRecordStays(ctx context.Context, was steps.Admission) string {
	if was.MachineID == "" {
		return "the agent has no credential"
	}

	later := "; if " + was.PlaneURL + " still lists the machine, run: fleet delete " + was.MachineID
	if op.env.Plane == nil {
		return "you are not logged in" + later
	}

	row, err := op.env.Plane.Machine(ctx, was.MachineID)
	switch {
	case steps.IsMachineUnknown(err) && was.PlaneURL == op.env.PlaneURL:
		return ""
	case steps.IsMachineUnknown(err):
		return "the machine belongs to another plane" + later
	case err != nil:
		return err.Error() + later
	}

	id, _, err := op.inst.IdentityOrWhyUnconfirmed(ctx)
	checksIn := err == nil && id.ConfirmedRow != nil && id.ConfirmedRow.Fresh
	if row.CloneSuspected || (IsReportedRunning(row) && !checksIn) {
		return "a copy of this machine appears to be running on another host; if there is no copy, run: fleet delete " + was.MachineID
	}

	return ""
}

// IsReportedRunning reports whether the plane has heard from the machine recently, and the agent said that it was
// running.
func IsReportedRunning(m wire.Machine) bool {
	return m.Presence == wire.Present && m.Lifecycle.LastSaidState != nil && *m.Lifecycle.LastSaidState == wire.ReportedRunning
}
