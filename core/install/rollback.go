package install

import (
	"context"

	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
)

// Rollback returns to the version before the last update. Unlike Update, it does not wait for sessions to end,
// because the current version may be broken and sessions survive the restart (R34). If agentd does not answer,
// Rollback identifies the machine by its credential file, and restarts agentd through the service manager.
// For "forward", see steps.RollBack.
func (e *Env) Rollback(ctx context.Context, l sshlink.Link, forward bool) (*wire.InstallResult, error) {
	m := e.newLinkedMachine(l)
	doc := m.runner.Result
	disconnect, err := m.connect(ctx, openToChange)
	if err != nil {
		return doc, err
	}
	defer disconnect()

	change := steps.VersionChange{Runner: m.runner, Inst: m.inst}
	if _, err := m.verifyIdentity(ctx); err != nil {
		if !m.mayRepairWhileDown(ctx, err) {
			return doc, err
		}
		change.AgentDown = true
	}

	id, err := steps.RollBack(ctx, change, forward)
	if err != nil {
		return doc, err
	}

	return doc, m.saveVersionInLink(ctx, id)
}
