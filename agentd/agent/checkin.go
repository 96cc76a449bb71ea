package agent

import (
	"context"
	"crypto/tls"
	"path/filepath"
	"runtime"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/capacity"
	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/core/client/receipt"
	"fleet.example/fleet/core/protocol/wire"
)

// checkInLoop is a running check-in loop.
type checkInLoop struct {
	loop     *checkin.Loop
	receipts *receipt.Keeper
	cancel   context.CancelFunc
	done     chan struct{}
}

// startCheckIns starts the check-in loop, unless the agent is stopped.
func (a *Agent) startCheckIns() *checkInLoop {
	if a.stopLatched.Load() {
		return nil
	}

	ctx, cancel := context.WithCancel(context.Background())
	receipts := receipt.Open(filepath.Join(a.Dirs.Data, "receipt"))
	asWitness := func(client *plane.Client, err error) (*plane.Client, error) {
		if err == nil {
			client.Receipts = receipts
		}
		return client, err
	}

	worked := func() {
		receipts.SaveIfDue()
		a.repairFilesIfChanged()
	}

	c := &checkInLoop{receipts: receipts, cancel: cancel, done: make(chan struct{}), loop: &checkin.Loop{
		Store: a.credentials, Body: a.checkInBody, Log: a.Log, OnBlockerChange: func() { a.probes.RecheckOwn() },
		OnClockSkew: a.probes.ProbeSoon, Clock: clock.New(clock.SystemSource()), OnAccepted: a.onCheckInAccepted,
		OnWorkDone: worked, DiskForgets: a.diskForgets, OnFailed: a.proxyWatch.ReportFailure, SignReadmission: a.signReadmission,
		Dial: func(p credential.Plane, gate *wire.CredentialGate) (checkin.Plane, error) {
			return asWitness(plane.New(p, gate, a.proxy.Load().Setting))
		},
	}}

	c.loop.MutualTLS = &checkin.MutualTLS{Certs: a.certs,
		Dial: func(p credential.Plane, gate *wire.CredentialGate, url string, source func() *tls.Certificate) (checkin.MutualPlane, error) {
			return asWitness(plane.NewMutual(p, gate, a.proxy.Load().Setting, url, source))
		}}

	c.loop.Init()
	a.checkInLoop.Store(c.loop)
	go func() { // stopAndReport waits for this goroutine
		defer close(c.done)
		c.loop.Run(ctx)
	}()

	return c
}

// stopSilently stops the loop without sending a final check-in.
func (c *checkInLoop) stopSilently() {
	if c != nil {
		c.cancel()
		<-c.done
	}
}

// stopAndReport ends the loop and sends a final check-in, which tells the plane why agentd is stopping.
func (c *checkInLoop) stopAndReport(log hclog.Logger, reason string) {
	if c == nil {
		return
	}
	c.stopSilently()
	if err := c.loop.SendFinalCheckIn(reason); err != nil {
		log.Warn("cannot report the stop to the plane", "error", err)
	}
	c.receipts.Save()
}

// checkInBody returns the content of a check-in. It reads only memory, never the disk (R17).
func (a *Agent) checkInBody() wire.CheckBody {
	b := wire.CheckBody{BootID: hostshutdown.BootID(), Boots: a.bootCount, Name: a.hostname, Version: a.Version, OS: runtime.GOOS, Arch: runtime.GOARCH,
		Scope: a.serviceRecord.Scope, ServiceManager: a.serviceRecord.Manager, Answers: wire.AgentFeatures, Proxy: a.usesProxy()}

	// Read the acknowledgements (Echo) before the probe results. Otherwise a check-in could acknowledge a probe
	// request but carry results from before that request.
	b.EchoedRequests.Probe, b.EchoedRequests.Logs = a.probeRequests.lastAnswered.Load(), a.logRequests.lastAnswered.Load()
	b.Capacity = a.capacity.Last()
	b.Facts = a.facts.Last() // after the capacity: to the plane, a capacity without facts means that there are none
	b.Releases = ReportReleases(a.releases, a.health)
	b.FormerReleases = a.releases.FormerReleases()
	b.FormerID = a.releases.FormerID()
	b.Plugins = a.plugins[:min(len(a.plugins), wire.MaxPlugins)]
	b.Readiness, b.OwnBlockerCodes = a.probes.Snapshot()
	signers := a.signerReport.Load()
	b.Signers, b.SignerKinds = signers.fingerprints, signers.kinds

	st := a.credentials.Status()
	if b.HaveMaterial = st.AppliedVersions; st.GateVersion > 0 {
		if b.HaveMaterial == nil {
			b.HaveMaterial = map[string]int64{}
		}
		b.HaveMaterial[wire.MaterialGate] = st.GateVersion
	}

	return b
}

// checkInSoon schedules a check-in for as soon as the minimum time between check-ins has passed (R10).
func (a *Agent) checkInSoon() {
	if l := a.checkInLoop.Load(); l != nil {
		l.CheckInSoon()
	}
}

// onCheckInAccepted hands the plane's log and probe requests to their goroutines, and tells the order runner
// whether orders are waiting. It does not block.
func (a *Agent) onCheckInAccepted(answer *wire.CheckAnswer) {
	if answer.DiskForgot && !a.planeSawDiskReset.Swap(true) {
		a.probes.ProbeSoon()
	}
	a.logRequests.setPending(answer.Requests.Logs, answer.Requests.LogLines)
	a.probeRequests.setPending(answer.Requests.Probe, 0)
	if r := a.orderRunner.Load(); r != nil {
		r.OnCheckIn(answer.OrdersWaiting)
	}
}

// measureCapacity returns the exact capacity of the machine, and refreshes the facts and the releases. It may block on disk I/O.
func (a *Agent) measureCapacity() (wire.Capacity, error) {
	a.resolveReleaseAttempts()
	before := a.facts.Last()
	a.facts.Read()
	if after := a.facts.Last(); wire.SessionCountsOf(after) != wire.SessionCountsOf(before) || wire.SessionNoticesOf(after) != wire.SessionNoticesOf(before) {
		a.checkInSoon()
	}

	c, err := capacity.MeasureSystem(a.Dirs.Data)
	if err == nil && c.DiskBytes < release.LowDiskBytes {
		release.ArchiveCacheIn(a.Dirs.Data).MakeRoom(0)
		c, err = capacity.MeasureSystem(a.Dirs.Data)
	}

	c.Sessions = a.sessions.RunningCount()
	if r := a.orderRunner.Load(); r != nil && c.Sessions > 0 {
		for _, e := range r.Journal.OpenOrders() {
			if e.State == wire.OrderRunning && !e.Relay && c.Sessions > 0 { // each order runs as a session, so do not count it twice
				c.Orders++
				c.Sessions--
			}
		}
	}

	return c, err
}
