package steps

import (
	"cmp"
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/plugin"
)

// The invariant: the way back to a version does not depend on the plugin of the version that is left (R4). That is the
// installer's own plugin, so the machine restarts the service with the earlier version's copy. A workstation must not give sudo
// to a copy that the account can replace. It then uses its own plugin, as every installer does if the machine's copy fails. If
// that plugin fails too, the installer tries whatever else still works.

// restartAsEarlierVersion restarts the service after "current" was pointed back at a version. "other" is the version that is left.
func (inst *Installation) restartAsEarlierVersion(ctx context.Context, version, other string) error {
	if inst.ServiceRecord != nil && (inst.isLocal() || !inst.isNonRootSystemScope()) {
		for _, program := range []string{version, other} { // the first may be too old for this action
			outcome, err := inst.runServiceStep(ctx, program, "--plugin-of", version, "restart")
			if outcome.Error != "" { // the update may have been meant to replace that plugin
				inst.deps.warn("cannot restart the agent with the machine's plugin: %s", outcome.Error)
				break
			}
			if outcome.Applied {
				return err
			}
		}
	}

	err := inst.restartService(ctx)
	if !pluginBroke(err) {
		return err
	}

	inst.CloseManagerPlugin()
	retry := inst.ensureManagerPlugin(ctx)
	if retry == nil {
		retry = inst.restartWithoutRestartCall(ctx, inst.AgentService())
	}
	if retry != nil {
		return errors.Join(err, retry)
	}
	return nil
}

// restartWithoutRestartCall stands in for a plugin's broken Restart, which may or may not have stopped the agent.
func (inst *Installation) restartWithoutRestartCall(ctx context.Context, s *osservice.Service) error {
	if _, err := inst.AgentStatus(ctx); err == nil {
		return inst.restartAndWait(ctx, requestRestart)
	}
	s.Start(ctx)
	return s.AwaitRunning(ctx)
}

// pluginBroke reports whether err means that a plugin's process failed, as opposed to one of its commands.
func pluginBroke(err error) bool { return pluginCrashed(err) || HasCode(err, plugin.CodeSlow) }

// pluginCrashed is like pluginBroke, but leaves out what a busy machine can cause.
func pluginCrashed(err error) bool {
	return HasCode(err, plugin.CodeCrashed) || HasCode(err, plugin.CodeGarbled)
}

// RestartService restarts the agent's service with the plugin of a version. The outcome is empty if that version has none.
func (s LocalServiceStep) RestartService(ctx context.Context, version string) (ServiceOutcome, error) {
	c, err := s.newChange(ctx, ServiceRequest{VersionID: version})
	if err != nil {
		return ServiceOutcome{}, err
	}
	if c.priorState, err = osservice.ReadState(ctx, c.inst.RemoteShell, c.inst.Dirs.Data); err != nil {
		return ServiceOutcome{}, err
	}

	service, err := c.launchServicePlugin(ctx, c.recordedConfig(version))
	if err != nil {
		c.inst.deps.warn("cannot restart the agent with the machine's plugin: %v", err)
		return ServiceOutcome{}, nil
	}
	defer c.inst.deps.CloseManager(service.Manager)

	if err := service.Restart(ctx); err != nil {
		return ServiceOutcome{}, err
	}
	return ServiceOutcome{Applied: true}, service.AwaitRunning(ctx)
}

// withStoppedAgentHint adds to the error of a change that the agent is down, if it is.
func (inst *Installation) withStoppedAgentHint(ctx context.Context, failure error) error {
	if _, err := inst.AgentStatus(ctx); err == nil || ctx.Err() != nil || fault.Of(failure).ExitStatus == fault.Unreachable {
		return failure
	}

	start := "fleet start " + cmp.Or(inst.MachineID, "MACHINE")
	if inst.isLocal() {
		start = inst.AgentdCommand("start")
	}
	return AddHint(failure, "the agent is not running; to start it, run: "+start)
}
