package agent

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// underSystemd reports whether systemd has started this process, in the given scope.
func (a *Agent) underSystemd(scope string) bool {
	return a.serviceRecord.Manager == "systemd" && a.serviceRecord.InstallScope == scope && a.Getenv("INVOCATION_ID") != ""
}

// RestartIfGroupsChanged reports whether this process is about to exit to pick up changed groups. If so, the caller must
// not start work. Only a systemd system service exits for this reason; systemd then restarts it with the
// account's current groups. Setting `ask` forces a group lookup; otherwise the groups are looked up only if
// /etc/group has changed.
func (a *Agent) RestartIfGroupsChanged(ctx context.Context, ask bool) bool {
	if ask || a.groupWatcher.FilesChanged() {
		before := a.groupWatcher.LastDifference()
		a.groupWatcher.RefreshDifference(ctx)
		if !reflect.DeepEqual(before, a.groupWatcher.LastDifference()) {
			a.readinessProbes.RecheckAgentBlockers()
		}
	}

	if a.groupWatcher.LastDifference() == nil || !a.underSystemd("system") {
		return false
	}

	a.groupRestartOnce.Do(func() {
		a.Log.Info("the account's groups have changed; exiting so that systemd restarts agentd with the new groups")
		// The file makes `agentd login` wait for the restart. Writing it is best effort.
		os.WriteFile(filepath.Join(a.Dirs.Runtime, agentpath.RestartingFile), nil, 0o600)
		a.sendAction(lifecycleAction{kind: actionStop, reason: wire.ReasonRestart})
	})

	return true
}

// groupsChangedBlocker returns a blocker if the account's group memberships have changed and agentd cannot pick up the
// change without help.
func (a *Agent) groupsChangedBlocker() *wire.Blocker {
	c := a.groupWatcher.LastDifference()
	if c == nil || a.underSystemd("system") {
		return nil
	}

	ids := func(list []int) string { return strings.Trim(fmt.Sprint(list), "[]") }
	b := &wire.Blocker{Code: "groups_changed", Severity: wire.SeverityWarn,
		Detail: "the account was added to groups that the running agent and its sessions do not have yet (group IDs: " + ids(c.Gained) + ")",
		Remedy: "reboot the machine, or restart the agent from a new login: fleet mux stop, then fleet stop MACHINE and fleet start MACHINE"}
	if len(c.Lost) > 0 {
		b.Severity, b.Detail = wire.SeverityBlock, "the agent and its sessions still belong to groups that the account was removed from (group IDs: "+
			ids(c.Lost)+")"
	}
	if a.underSystemd("user") {
		b.Remedy = fmt.Sprintf("restart all services and sessions of the account: sudo systemctl restart user@%d.service", a.Account.UID)
	}

	b.Remedy += repairRemedySuffix + "sudo -n reboot"
	return b
}
