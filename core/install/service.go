package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// installService registers agentd, starts it, and flushes the disks. It also flushes after a failure, because the service of
// an agent that is stopped or slow to start stays registered.
func (op *installer) installService(ctx context.Context) (bool, string, error) {
	skipped, detail, err := op.registerAndStart(ctx)
	flushErr := osservice.SyncFileSystems(ctx, op.inst.RemoteShell)
	return skipped, detail, cmp.Or(err, flushErr)
}

// registerAndStart registers agentd and starts it, unless a person stopped it.
func (op *installer) registerAndStart(ctx context.Context) (bool, string, error) {
	inst := op.inst
	replaced, err := op.updateServiceIfChanged(ctx)
	if err != nil {
		return false, "", err
	}

	s := inst.AgentService()
	if err := s.ChooseUniqueName(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil {
		return false, "", err
	}

	renamed := s.Spec.Name != osservice.RecordedServiceName(inst.Dirs.Data, inst.ServiceRecord)
	if op.env.PrintLingerSudoNotice != nil {
		s.EnableLingerAsRoot = op.enableLingerAsRoot
	}

	reg, err := s.Register(ctx, op.targetVersionID, inst.ServiceRecord)
	if err != nil {
		return false, "", err
	}

	op.runner.Result.StopsAtLogout = reg.LingerBlocker
	inst.ServiceRecord = &reg.Record
	raised, err := inst.UpdateLimitsDropIn(ctx, s)
	if err != nil {
		return false, "", err
	}

	reg.FilesChanged = reg.FilesChanged || raised
	if err := op.storeRelaySetting(ctx); err != nil {
		return false, "", err
	}

	moved, err := op.setListenAddress(ctx)
	if err != nil {
		return false, "", err
	}

	detail := strings.Join(reg.Caveats, "; ")
	if inst.DiskState.HasStopLatch {
		if err := op.saveLinkForStopped(ctx); err != nil {
			op.env.Notef("cannot record the SSH destination of the stopped machine: %v", err)
		}
		return false, "", fault.New(fault.Refused, "stopped", "the agent is installed, but a user stopped it, and installing does not restart a stopped agent").
			WithHint("fleet start %s", inst.MachineID)
	}

	running := reg.PreviousStatus.State == sdk.StateRunning
	wasReplaced := op.rollbackVersionID != "" || moved

	// "stale" means that the running agentd needs a restart. For example, an earlier install may have been
	// interrupted after it made the new version current, so that agentd still runs the former version.
	stale := running && (wasReplaced || !inst.MayBeRunningVersion(ctx, op.targetVersionID) || op.needsCredentialReload(ctx))
	switch {
	case op.needsTrial:
		note, err := op.startTrial(ctx, s, renamed)
		if err != nil {
			return false, "", err
		}
		if note != "" {
			detail = strings.TrimPrefix(detail+"; "+note, "; ")
		}
	case stale:
		if err := inst.RestartAgent(ctx, s); err != nil {
			return false, "", err
		}
	case running && reg.FilesChanged:
		if err := s.Restart(ctx); err != nil {
			return false, "", err
		}
	case !running:
		s.Start(ctx)
	}

	if err := s.AwaitRunning(ctx); err != nil {
		return false, "", err
	}

	changed := replaced || reg.FilesChanged
	return running && !changed && !stale, detail, nil
}

// updateServiceIfChanged runs the service step if a registered service gets other files or another service manager.
func (op *installer) updateServiceIfChanged(ctx context.Context) (replaced bool, err error) {
	inst := op.inst
	if inst.ServiceRecord == nil {
		return false, nil
	}

	if name := inst.ManagerName(); name != inst.ServiceRecord.Manager {
		if err := inst.SwitchManager(ctx, op.targetVersionID, name); err != nil {
			return false, err
		}
		return true, inst.ChooseAndLaunchManager(ctx, "")
	}

	s := inst.AgentService()
	if err := s.ChooseUniqueName(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil || !s.IsRegisteredAs(inst.ServiceRecord) {
		return false, err
	}

	if differ, err := s.FilesDiffer(ctx); err != nil || (!differ && !s.FilesState.FilesUnproven) {
		return false, err
	}

	// Unlike an update, an install enables the service. Some managers cannot restart it until then.
	if disabled, _ := s.DisabledStatus(ctx); disabled {
		if err := s.Manager.Enable(ctx, s.Host, s.Spec); err != nil && !errors.Is(err, sdk.ErrUnsupported) {
			return false, err
		}
	}

	outcome, err := inst.ApplyServiceFiles(ctx, steps.ServiceRequest{VersionID: op.targetVersionID}, "")
	if err != nil {
		return false, err
	}

	inst.CloseManagerPlugin() // and read again what the step has recorded
	return outcome.Applied, inst.ChooseAndLaunchManager(ctx, "")
}

// startTrial makes the running agent try the new version. If work has just started on the machine, the former
// version keeps running, and the note says why.
func (op *installer) startTrial(ctx context.Context, s *osservice.Service, renamed bool) (note string, err error) {
	inst := op.inst
	// ChooseUniqueName stops the agent when it renames the service. Restart the agent, because only a running
	// agent can give the new version its trial run.
	if renamed {
		if err := s.Manager.Start(ctx, s.Host, s.Spec); err != nil {
			return "", err
		}
		if _, err := inst.AwaitCheckIn(ctx, time.Time{}); err != nil {
			return "", err
		}
	}

	// Exclude the new version from automatic updates, in case it fails. The exclusion is removed once that
	// version completes a check-in.
	inst.SetSkippedVersion(ctx, op.targetVersionID)
	err = inst.StartTrial(ctx, op.targetVersionID, inst.RequireIdle)
	if steps.HasCode(err, wire.CodeDeferred) {
		inst.SetSkippedVersion(ctx, inst.DiskState.SkippedVersion)
		return op.deferVersionSwitch(fault.Of(err)), nil
	}

	return "", err
}

// needsCredentialReload reports whether a credential file exists but agentd has no working credential loaded. This
// can happen if the file was repaired after agentd read it.
func (op *installer) needsCredentialReload(ctx context.Context) bool {
	if !op.inst.DiskState.HasCredential || !op.newCredential.Empty() {
		return false
	}
	st, err := op.inst.AgentStatus(ctx)
	return err == nil && (st.CredentialState == wire.CredentialMissing || st.CredentialState == wire.CredentialBehind)
}

// saveLinkForStopped creates the missing link for a stopped machine, so that `fleet start` can reach it. This is safe
// because the plane has already identified the machine by its installation ID.
func (op *installer) saveLinkForStopped(ctx context.Context) error {
	if l, _, err := op.storedLink(); l.Host != "" || err != nil {
		return err
	}
	row, err := op.env.Plane.Machine(ctx, op.inst.MachineID)
	if err != nil {
		return err
	}
	return op.env.Links.Save(ctx, newLink(op.inst, row, op.targetVersionID))
}

// storeRelaySetting stores --meetings on the machine. The agent looks at the file whenever it matters.
func (op *installer) storeRelaySetting(ctx context.Context) (err error) {
	file := path.Join(op.inst.Dirs.Data, agentpath.NoRelaysFile)
	switch op.opts.RelaySetting {
	case "off":
		_, err = op.inst.RemoteShell.WriteFile(ctx, file, []byte("off\n"), 0o600, false)
	case "on":
		err = op.inst.RemoteShell.Remove(ctx, false, file)
	}
	return err
}

// setListenAddress stores the --listen address on the machine. The setting is a file in the data directory, so it
// survives updates, rollbacks and changes to the service.
func (op *installer) setListenAddress(ctx context.Context) (changed bool, err error) {
	if op.opts.AgentListenAddr == "" {
		return false, nil
	}

	file := path.Join(op.inst.Dirs.Data, agentpath.ListenAddressFile)
	if op.opts.AgentListenAddr != "off" {
		if changed, err = op.inst.RemoteShell.WriteFile(ctx, file, []byte(op.opts.AgentListenAddr+"\n"), 0o600, false); err != nil {
			return false, fmt.Errorf("cannot write the agent's listen address: %w", err)
		}
		return changed, nil
	}

	if _, _, err := op.inst.RemoteShell.ReadFile(ctx, file, 0); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}

	return true, op.inst.RemoteShell.Remove(ctx, false, file)
}
