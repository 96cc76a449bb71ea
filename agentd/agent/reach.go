package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/agentd/planetime"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// A change is verified only if the agent would also reach the plane after its next start (R47). A running agent cannot
// tell, because it remembers name servers, trust roots, the proxy and its credential. It therefore starts a process that
// has only the service's environment, and reads everything else from the disk.

// ReachVerb is the command of agentd that calls ReachWithStoredConfig. Its arguments are the data directory, and for a
// depot its URL, its pin and depot.Route.ClockLag. It prints the reason for a failure to standard error.
const ReachVerb = "reach"

const (
	// reachTimeout limits the process of ReachVerb.
	reachTimeout = time.Minute
	// phaseReportTimeout is how long VerifyReachable waits for the report about the phases.
	phaseReportTimeout = 2 * time.Second
)

// VerifyReachable implements api.Agent.
func (a *Agent) VerifyReachable(ctx context.Context, to wire.ReachabilityRequest) error {
	loop := a.checkInLoop.Load()
	if loop == nil || a.stoppedByUser.Load() {
		return errors.New("the agent is stopped")
	}
	if to.DepotURL != "" {
		return a.reachInNewProcess(ctx, to.DepotURL, to.DepotPin, a.clockLagBehindPlane().String())
	}

	a.repairFiles() // a start repairs damaged files too
	if err := a.reachInNewProcess(ctx); err != nil {
		a.proxyWatch.ReportSuspectProxy() // check-ins may still succeed, through a tunnel that is already open
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, phaseReportTimeout)
	defer cancel()

	r := a.orderRunner.Load()
	paused := r != nil && !r.ReportNow(ctx)
	last := loop.LastResult()
	lastCheckInFailed := last != nil && !last.OK
	if paused || lastCheckInFailed {
		a.checkInSoon() // the way is open again, but failed check-ins have made the delay long
	}

	return nil
}

func (a *Agent) reachInNewProcess(ctx context.Context, depotArgs ...string) error {
	if filepath.Base(filepath.Dir(a.programDir)) == agentpath.VersionsDir { // the service starts the program through this link
		if _, err := exec.LookPath(filepath.Join(a.Dirs.Data, agentpath.CurrentLink, "agentd")); err != nil {
			return fmt.Errorf("the agent could not restart: %w", err)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, filepath.Join(a.programDir, "agentd"), append([]string{ReachVerb, a.Dirs.Data}, depotArgs...)...)
	cmd.WaitDelay = time.Second
	_, err := cmd.Output()
	if failed, exited := errors.AsType[*exec.ExitError](err); exited && len(failed.Stderr) > 0 {
		reason, _, _ := strings.Cut(string(failed.Stderr), "\n")
		return errors.New(truncate(reason, wire.MaxBlockerText))
	}
	if err != nil {
		return fmt.Errorf("a new agent process failed: %w", err)
	}

	return nil
}

// ReachWithStoredConfig returns nil if an agent that started now in this data directory would get an answer from the plane, or from
// the depot that `to` names. It changes no file.
func ReachWithStoredConfig(ctx context.Context, data string, to wire.ReachabilityRequest, clockLag time.Duration) error {
	if err := installation.CheckPrivate(data); err != nil {
		return fmt.Errorf("the agent could not restart: %w", err)
	}
	via := newProxySource(data).Current()
	store := credential.Open(credential.Dir(data))
	if to.DepotURL == "" {
		certs := certificate.Open(credential.Dir(data), store.MachineID)
		return checkin.VerifyReachable(ctx, store, certs, via, planetime.Open(data, clock.SystemSource()))
	}
	return reachDepot(ctx, depot.Location{URL: to.DepotURL, Pin: to.DepotPin}, routeToDepot(store, via, func() time.Duration { return clockLag }))
}

// reachDepot returns nil if the depot responds at all.
func reachDepot(ctx context.Context, at depot.Location, route depot.Route) error {
	client := depot.NewClient(at.URL, at.Pin, route)
	defer client.Close()
	if _, _, err := client.DoPresigned(ctx, http.MethodHead, "/"); errors.Is(err, depot.ErrUnreachable) {
		return err
	}
	return nil
}
