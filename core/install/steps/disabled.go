package steps

import (
	"context"
	"path"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/system/hostshell"
)

// refuseDisabledService returns an error if repairing an agent that does not respond would start a service that an administrator
// turned off (R29).
func (inst *Installation) refuseDisabledService(ctx context.Context) error {
	if inst.ServiceRecord == nil || inst.hasUnfinishedServiceChange(ctx) || inst.ensureManagerPlugin(ctx) != nil {
		return nil
	}
	defer inst.CloseManagerPlugin() // the repair may change the details that the plugin needs

	if file := inst.maskedServiceFile(ctx); file != "" {
		return fault.New(fault.Refused, "stopped", "the agent's service is masked, so nothing was changed").
			WithHint("to use the agent again, remove %q on the machine, and repeat this command", file)
	}
	if _, down := inst.AgentService().DisabledStatus(ctx); !down {
		return nil
	}

	refusal := fault.New(fault.Refused, "stopped", "the agent's service is stopped and disabled, so nothing was changed")
	if !osservice.AlwaysSupportsBoot(inst.ServiceRecord.Manager) { // other managers may be unable to start a disabled service
		return refusal.WithHint("to enable it, run fleet install again with the machine's SSH address")
	}

	start := inst.AgentdCommand("start")
	if inst.MachineID != "" {
		start = "fleet start " + inst.MachineID
	}

	return refusal.WithHint("to enable it, run fleet install again with the machine's SSH address; to start it until the next reboot, run: %s", start)
}

// maskedServiceFile returns the service file that was replaced with a link to /dev/null, or "". systemd's status is of no use
// here, because it also reports a unit as masked if a power cut has emptied its file.
func (inst *Installation) maskedServiceFile(ctx context.Context) string {
	script := hostshell.Script{Body: `for f; do [ ! -c "$f" ] || { printf %s "$f"; break; }; done`}
	for _, w := range inst.serviceState.WrittenFiles {
		script.Args = append(script.Args, w.Path)
	}
	out, _ := inst.RemoteShell.RunForOutput(ctx, false, script)
	return string(out)
}

// hasUnfinishedServiceChange reports whether a change of the service files is unfinished.
func (inst *Installation) hasUnfinishedServiceChange(ctx context.Context) bool {
	_, err := inst.RemoteShell.Stat(ctx, path.Join(inst.Dirs.Data, servicestate.JournalFile))
	return err == nil
}

// recordBootSupport adds the marker of osservice.Service.MarkBootSupported, which released installs do not have.
func (c *serviceChange) recordBootSupport(ctx context.Context) {
	if osservice.AlwaysSupportsBoot(c.nextConfig.Record.Manager) {
		return
	}
	if s, err := c.launchServicePlugin(ctx, c.nextConfig); err == nil {
		s.MarkBootSupported(ctx)
		c.inst.deps.CloseManager(s.Manager)
	}
}

// preserveDisabled marks the configs, so that neither the change nor its undo enables a disabled service. Switching to
// another manager is an install, which does enable it.
func (c *serviceChange) preserveDisabled(ctx context.Context) {
	s, err := c.launchServicePlugin(ctx, c.oldConfig)
	if err != nil {
		return
	}
	defer c.inst.deps.CloseManager(s.Manager)
	s.FilesState = c.priorState
	c.oldConfig.DisabledAtBoot, _ = s.DisabledStatus(ctx)
	c.nextConfig.DisabledAtBoot = c.oldConfig.DisabledAtBoot && !c.switchesManager()
}
