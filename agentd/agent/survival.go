package agent

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// This file keeps users from relying on an agent that will not survive a logout or a reboot.

// These are sdk.NeedLinger and sdk.NeedLogin; agentd does not link the SDK.
const (
	needLinger = "linger"
	needLogin  = "login"
)

// reprobeTimeout limits how long a session waits for the probes on a machine that seems to stop at logout.
const reprobeTimeout = 5 * time.Second

// logoutWarning returns a warning if sessions stop at the account's last logout, or "".
func (a *Agent) logoutWarning(ctx context.Context) string {
	// Without lingering, the agent has often just started with this login. The user may also have just run the remedy.
	if mayBeFixed := a.stopsAtLogoutBlocker() != nil && a.hasLingering(); mayBeFixed || a.mayLackLingering() {
		ctx, cancel := context.WithTimeout(ctx, reprobeTimeout)
		defer cancel()
		a.runChecksAndProbes(ctx) // after a failure, the previous result counts
	}
	b := a.stopsAtLogoutBlocker()
	if b == nil {
		return ""
	}
	return "this session will stop when the account logs out (" + b.Code + "); the machine suggests: " + b.Remedy
}

func (a *Agent) stopsAtLogoutBlocker() *wire.Blocker {
	blockers, _ := a.readinessProbes.Blockers()
	return cmp.Or(wire.FindBlocker(blockers, wire.CodeLingerDisabled), wire.FindBlocker(blockers, wire.CodeLoginBound))
}

// mayLackLingering is a cheap test that spares other machines the wait for the first run of the probes.
func (a *Agent) mayLackLingering() bool {
	_, probed := a.readinessProbes.Blockers()
	if probed || a.serviceRecord.InstallScope != agentpath.ScopeUser || !slices.Contains(a.serviceRecord.PersistenceNeeds, needLinger) {
		return false
	}
	return !a.hasLingering()
}

func (a *Agent) hasLingering() bool {
	_, err := os.Stat(filepath.Join("/var/lib/systemd/linger", a.serviceRecord.Account))
	return err == nil
}

// recordUnattendedStart notes that this boot started the agent without a user's help. Call it before recordBoot.
func (a *Agent) recordUnattendedStart() {
	boot := hostshutdown.BootID()
	count, last := readBootCount(a.Dirs.Data)
	isFirstOfBoot := count > 0 && last != boot
	if !isFirstOfBoot || a.Getenv("SSH_CONNECTION") != "" || !hostshutdown.MayBeUnattendedStart() {
		return
	}
	if err := durable.WriteFile(filepath.Join(a.Dirs.Data, agentpath.LastUnattendedBootFile), []byte(boot), 0o600); err != nil {
		a.Log.Warn("cannot record that the agent started at boot", "error", err)
	}
}

// wouldStayDownAfterReboot reports whether the agent would stay down after a reboot.
func (a *Agent) wouldStayDownAfterReboot() bool {
	blockers, _ := a.readinessProbes.Blockers()
	boot, err := durable.ReadPrivate(filepath.Join(a.Dirs.Data, agentpath.LastUnattendedBootFile), 256)
	return staysDownAfterReboot(blockers, a.serviceRecord.PersistenceNeeds, err == nil && string(boot) == hostshutdown.BootID())
}

// staysDownAfterReboot implements wouldStayDownAfterReboot. The probes do not know every way to start the agent, such as
// rc.local, so an unattended start in this boot overrules their warning.
func staysDownAfterReboot(blockers []wire.Blocker, needs []string, startedUnattended bool) bool {
	has := func(code string) bool { return wire.FindBlocker(blockers, code) != nil }
	// KillUserProcesses also causes login_bound_service, but it spares an agent that starts at boot.
	boundToLogin := has(wire.CodeLoginBound) && slices.Contains(needs, needLogin)
	nothingStartsAtBoot := has(wire.CodeNotAtBoot) && !startedUnattended
	return has(wire.CodeLingerDisabled) || boundToLogin || nothingStartsAtBoot
}
