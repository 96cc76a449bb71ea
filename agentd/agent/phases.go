package agent

import (
	"context"
	"os/exec"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/orderrun"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// versionQueryTimeout is how long another version of agentd may take to say whether it knows phases.
const versionQueryTimeout = 10 * time.Second

// resumeInterruptedOrders resumes the orders that a reboot interrupted. It needs neither the plane nor a probe.
func (a *Agent) resumeInterruptedOrders(j *order.Journal) {
	running := map[string]bool{}
	for _, e := range j.RunningOrUnconfirmed() {
		running[e.SessionID] = e.State == wire.OrderRunning
	}
	a.sessions.ContinueUnfinished(func(session string) bool { return running[session] })
}

// mustDelayOrderResume reports whether an interrupted order must wait. During a shutdown it would be cut off again, and a stopped
// agent would fail its verification.
func (a *Agent) mustDelayOrderResume() bool {
	return a.stoppedByUser.Load() || hostshutdown.IsUnderway(time.Now())
}

// checkVersionCanResume returns an error if an order is unfinished, and the installed version could not continue it.
func (a *Agent) checkVersionCanResume(artifact string) error {
	if len(a.sessions.UnfinishedIDs()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), versionQueryTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(a.Dirs.Data, agentpath.VersionsDir, artifact, "agentd"), shim.CarryVerb, orderrun.SupportsPhasesArg)
	cmd.Env = []string{}
	if cmd.Run() != nil {
		return wire.NewRefusal(wire.CodeConflict, "a multi-phase order is still in progress, and version %s would not be able to resume it", artifact[:12])
	}
	return nil
}
