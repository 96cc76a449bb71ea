package steps

import (
	"context"
	"path"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/system/hostshell"
)

// refuseDisabled returns an error if repairing an agent that does not respond would start a service that an administrator
// turned off (R29).
func (inst *Installation) refuseDisabled(ctx context.Context) error {
	if inst.Record == nil || inst.hasJournal(ctx) || inst.startManager(ctx) != nil {
		return nil
	}
	defer inst.StopManager() // the repair may change the details that the plugin needs

	if file := inst.maskedFile(ctx); file != "" {
		return fault.New(fault.Refused, "stopped", "the agent's service is masked, so nothing was changed").
			WithHint("to use the agent again, remove %q on the machine, and repeat this command", file)
	}
	if _, down := inst.AgentService().Disabled(ctx); !down {
		return nil
	}

	refusal := fault.New(fault.Refused, "stopped", "the agent's service is stopped and disabled, so nothing was changed")
	if !osservice.AlwaysSupportsBoot(inst.Record.Manager) { // other managers may be unable to start a disabled service
		return refusal.WithHint("to enable it, run fleet install again with the machine's SSH address")
	}

	start := inst.AgentdCommand("start")
	if inst.Machine != "" {
		start = "fleet start " + inst.Machine
	}

	return refusal.WithHint("to enable it, run fleet install again with the machine's SSH address; to start it until the next reboot, run: %s", start)
}

// maskedFile returns the service file that was replaced with a link to /dev/null, or "". systemd's status is of no use
// here, because it also reports a unit as masked if a power cut has emptied its file.
func (inst *Installation) maskedFile(ctx context.Context) string {
	script := hostshell.Script{Body: `for f; do [ ! -c "$f" ] || { printf %s "$f"; break; }; done`}
	for _, w := range inst.serviceState.Written {
		script.Args = append(script.Args, w.Path)
	}
	out, _ := inst.Remote.RunForOutput(ctx, false, script)
	return string(out)
}

// hasJournal reports whether a change of the service files is unfinished.
func (inst *Installation) hasJournal(ctx context.Context) bool {
	_, err := inst.Remote.Stat(ctx, path.Join(inst.Dirs.Data, servicestate.JournalFile))
	return err == nil
}

// recordBootSupport adds the marker of osservice.Service.RecordBootSupport, which released installs do not have.
func (c *serviceChange) recordBootSupport(ctx context.Context) {
	if osservice.AlwaysSupportsBoot(c.next.Record.Manager) {
		return
	}
	if s, err := c.openService(ctx, c.next); err == nil {
		s.RecordBootSupport(ctx)
		c.inst.setup.CloseManager(s.Manager)
	}
}

// preserveDisabled marks the layouts, so that neither the change nor its undo enables a disabled service. Switching to
// another manager is an install, which does enable it.
func (c *serviceChange) preserveDisabled(ctx context.Context) {
	s, err := c.openService(ctx, c.old)
	if err != nil {
		return
	}
	defer c.inst.setup.CloseManager(s.Manager)
	s.State = c.state
	c.old.Disabled, _ = s.Disabled(ctx)
	c.next.Disabled = c.old.Disabled && !c.switchesManager()
}
