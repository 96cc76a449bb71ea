package install

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
)

// hostUninstaller is an uninstall at an SSH destination. Its link is not stored, and gets the machine ID from the host's files.
type hostUninstaller struct {
	uninstaller
	opts Options
	conn *ownedSSH

	keepRecordReason string // why the machine record is not deleted, or ""
	// deleteRecordErr is set if the plane has refused to delete the record. The uninstall continues, and fails at its end.
	deleteRecordErr error
}

// UninstallHost is like Uninstall, but takes an SSH destination. It needs neither a link nor a machine record,
// so Env.Plane and Env.Links can be nil. It uses only the options Host, SSHFlags, Sudo, HostKeyConfirmation, Scope,
// UninstallOnlyID and IgnoreMissingAgent.
func (e *Env) UninstallHost(ctx context.Context, o Options) (*wire.InstallResult, error) {
	link := sshlink.Link{Host: o.Host, SSHArgs: o.SSHFlags.Args()}
	if o.Sudo {
		link = link.WithSudo()
	}

	op := &hostUninstaller{linkedMachine: e.newLinkedMachine(link), onlyScope: o.Scope, opts: o, conn: e.newOwnedSSH(o.Host, o.SSHFlags)}
	op.conn.sudo = o.Sudo
	defer op.close()

	err := op.run(ctx)
	return op.runner.Result, cmp.Or(err, op.deleteRecordErr)
}

func (op *hostUninstaller) run(ctx context.Context) error {
	contact := firstContact{op.conn, op.opts.HostKeyConfirmation, op.runner.Result}
	err := op.runner.RunSteps(ctx, []steps.NamedStep{
		{Name: "connect", Do: contact.connect},
		{Name: "host-key", Do: contact.confirmHostKey},
		{Name: "find", Do: op.findAgent},
	})
	if err != nil {
		return err
	}

	if op.inst == nil { // only the team's keys can be left
		if _, err := op.teamKeys.check(ctx); err != nil {
			return err
		}
		return op.teamKeys.run(ctx, op.runner, op.link.UninstallCommand())
	}

	if err := op.runner.RunStep(ctx, "work", op.checkNoWork); err != nil {
		return err
	}
	return op.removeAll(ctx, op.deleteRecordAndLink)
}

func (op *hostUninstaller) close() {
	if op.inst != nil {
		op.inst.CloseManagerPlugin()
	}
	op.conn.close()
}

func (op *hostUninstaller) findAgent(ctx context.Context) (bool, string, error) {
	host, err := op.env.newInstallationFinder(ctx, op.conn, sshlink.Link{})
	if err != nil {
		return false, "", err
	}

	op.inst, err = op.openInstallation(ctx, host)
	if op.opts.IgnoreMissingAgent && steps.HasCode(err, codeNotInstalled) {
		return true, "no agent is installed", nil
	}
	if err != nil {
		return false, "", err
	}

	admission, err := op.inst.ReadAdmission(ctx)
	if err != nil {
		return false, "", err
	}
	if found, want := admission.MachineID, op.opts.UninstallOnlyID; want != "" && found != "" && found != want {
		return false, "", fault.New(fault.Refused, wire.CodeConflict, "nothing was removed because the agent on the host is now %s, not %s", found, want)
	}

	op.link.MachineID = admission.MachineID
	op.keepRecordReason = op.whyRecordStays(ctx, admission)
	return false, op.inst.Dirs.Data, nil
}

func (op *hostUninstaller) checkNoWork(ctx context.Context) (bool, string, error) {
	if op.env.AcceptLostWork {
		return true, "", nil
	}
	err := op.inst.RequireNoWork(ctx, op.link.MachineID, "")
	if steps.HasCode(err, "work_left") {
		err = fault.Of(err).WithHint("the workspaces and sessions are in %s; to uninstall anyway, use --accept-lost-work", op.inst.Dirs.Data)
	}
	return false, "", err
}

func (op *hostUninstaller) deleteRecordAndLink(ctx context.Context) (bool, string, error) {
	if op.keepRecordReason != "" {
		return true, "no record was deleted: " + op.keepRecordReason, nil
	}

	machine := op.link.MachineID
	skipped, detail, err := op.deleteMachineRecord(ctx)
	if err != nil {
		f := fault.Of(err)
		op.deleteRecordErr = fault.New(f.ExitStatus, f.Code, "the agent was removed, but the machine could not be deleted from the plane: %w", err).
			WithHint("fleet delete %s", machine)
		return true, "cannot delete " + machine + " from the plane: " + err.Error(), ctx.Err()
	}

	return skipped, detail, op.env.Links.Forget(ctx, machine)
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
	runsElsewhere := IsReportedRunning(row) && !checksIn
	if row.CloneSuspected || runsElsewhere {
		return "a copy of this machine appears to be running on another host; if there is no copy, run: fleet delete " + was.MachineID
	}

	return ""
}

// IsReportedRunning reports whether the plane has heard from the machine recently, and the agent said that it was
// running.
func IsReportedRunning(m wire.Machine) bool {
	return m.Presence == wire.Present && m.Lifecycle.LastSaidState != nil && *m.Lifecycle.LastSaidState == wire.ReportedRunning
}
