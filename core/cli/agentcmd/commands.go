package agentcmd

import (
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/fanout"
)

// Commands returns the commands that connect to the agent of a machine.
func Commands(via reach.Reach) []*command.Command {
	return []*command.Command{
		execCommand(via), shellCommand(via), rshCommand(via), sessionsCommand(via), attachCommand(via), killCommand(via),
		logsCommand(via), cpCommand(via), fileCommand(via), forwardCommand(via), workspaceCommand(via),
		stopCommand(via), startCommand(via),
		drainCommand(via), undrainCommand(via), probeCommand(via),
	}
}

// checkAllAtOnce checks that all selected machines can run at once under --parallel. Commands that run until
// interrupted need this check, because queued machines would never start.
func checkAllAtOnce(selection *fanout.Selection, what string, machines []fanout.Machine) error {
	if selection.Many() && !selection.DryRun && len(machines) > selection.Parallel {
		return fault.Usagef("%s runs until it is interrupted, so --parallel must be at least %d", what, len(machines)).
			WithHint("add --parallel %d", len(machines))
	}
	return nil
}
