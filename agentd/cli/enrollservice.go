package cli

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/volatile"
)

// runServiceAction has the programs in dir run an action on the service.
func (e *enrollment) runServiceAction(ctx context.Context, dir, manager, action string) (wire.ServiceRegistration, error) {
	outcome, err := runMaintenanceHelperIn(ctx, e.Call, e.dirs, dir, "--scope", e.serviceScope, "--manager", manager, action)
	return outcome.ServiceRegistration, err
}

func (e *enrollment) isRegistered() bool {
	rec, _ := installation.ReadServiceRecord(e.dirs.Data)
	return rec != nil
}

// checkServiceManager returns an error if no service manager can run the agent. If the service is new and systemd will not
// manage it, checkServiceManager chooses a runtime directory outside /run/user.
func (e *enrollment) checkServiceManager(ctx context.Context, b *enroll.Bundle) error {
	chosen, err := e.runServiceAction(ctx, artifact.VersionDir(e.dirs.Data, b.ArtifactID), e.opts.serviceManager, "check-manager")
	if f := fault.Of(err); f != nil {
		if err := ctx.Err(); err != nil {
			return err
		}
		return fault.New(fault.Refused, "service_manager", "%s", f.Msg).WithHint("%s", f.Hint)
	}

	defaultsToRunUser := e.globals.runtimeDir == "" && strings.HasPrefix(e.dirs.Runtime, "/run/user/")
	if !e.isRegistered() && defaultsToRunUser && chosen.Manager != "systemd" {
		e.dirs = e.dirs.WithRuntimeOutsideRunUser(e.account.UID)
	}
	return nil
}

// startBestVersion runs the bundle's version if it is newer, and otherwise the current one. Only an update replaces a version
// that runs (R4). runningID is the version that ran before the enrollment, or "".
func (e *enrollment) startBestVersion(ctx context.Context, b *enroll.Bundle, runningID string) error {
	isNewer := e.isBundleNewer(b)
	if isNewer { // the trial needs a running agent
		if _, err := e.activate(ctx, b, "auto"); err != nil {
			return err
		}
	}

	// Bundle.Install has switched the symlink if the running version was altered or is no longer trusted.
	isCurrent := sameFile(filepath.Join(e.dirs.Data, agentpath.CurrentLink), artifact.VersionDir(e.dirs.Data, b.ArtifactID))
	runsOtherVersion := runningID != "" && runningID != b.ArtifactID
	replacesRunning := isCurrent && runsOtherVersion && e.resultDoc.UpdatedToVersion == ""
	if isNewer || (replacesRunning && e.isRegistered()) {
		if err := e.updateToBundle(ctx, b); err != nil {
			return err
		}
	}

	reg, err := e.activate(ctx, b, e.opts.serviceManager)
	if reg.Unit != "" {
		e.reportRegistration(ctx, reg)
	}
	if err == nil && !isNewer && !isCurrent {
		e.Notef("the agent keeps version %s, because the bundle's version %s is not newer; to install the bundle anyway, run agentd update BUNDLE",
			e.installedContents(), artifact.ReadContents(b.Dir))
	}
	return err
}

// activate makes the current version the running service, and waits for its check-in. The newest version at hand does the work.
func (e *enrollment) activate(ctx context.Context, b *enroll.Bundle, manager string) (reg wire.ServiceRegistration, _ error) {
	installer := artifact.VersionDir(e.dirs.Data, b.ArtifactID)
	if artifact.IsNewerVersion(e.installedContents().AgentVersion, b.Version()) {
		installer = filepath.Join(e.dirs.Data, agentpath.CurrentLink)
	}

	err := e.lock.releaseDuring(ctx, e.noteLockWait, func() (err error) {
		reg, err = e.runServiceAction(ctx, installer, manager, "activate")
		return err
	})

	switch f := fault.Of(err); {
	case ctx.Err() != nil:
		return reg, ctx.Err()
	case f != nil && f.ExitStatus == fault.Failure:
		return reg, fault.New(fault.Failure, "service_failed", "the machine is admitted, but its service cannot be registered: %s", f.Msg).
			WithHint("%s", strings.TrimSpace(f.Hint+"\nrun the same command again to finish; no second approval is needed"))
	case reg.LeftStopped || stopfile.StopLatch(e.dirs).IsSet():
		return reg, fault.New(fault.Refused, "stopped", "the agent is installed but was not started, because a user stopped it").
			WithHint("%s start", command.Quote(filepath.Join(e.dirs.Data, agentpath.CurrentLink, artifact.Agent)))
	case f != nil && f.Code == "no_check":
		return reg, f.WithHint("check that this machine can reach %s; agentd status shows details", e.planeURL)
	}
	return reg, err
}

// reportRegistration prints the limitations of the service, after trying to remove the one about lingering.
func (e *enrollment) reportRegistration(ctx context.Context, reg wire.ServiceRegistration) {
	e.resultDoc.ServiceManager = reg.Manager
	e.logoutBlocker = reg.StopsAtLogout
	if b := reg.StopsAtLogout; b != nil && e.enableLingerWithSudo(ctx, false) {
		e.logoutBlocker = nil
		reg.Caveats = slices.DeleteFunc(reg.Caveats, func(caveat string) bool { return strings.HasPrefix(caveat, b.Detail) })
	}

	for _, w := range reg.Caveats {
		e.Notef("%s", w)
	}

	if why := volatile.Reason(e.dirs.Data); why != "" {
		e.Notef("warning: this installation will be lost at the next reboot: %s; %s", why, volatile.Remedy(e.dirs.Data))
	}
}
