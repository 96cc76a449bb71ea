package agent

import (
	"context"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// depotRoute returns the machine's current way to a depot.
func (a *Agent) depotRoute() depot.Route {
	route := routeToDepot(a.credentials, a.proxy.Load().Setting, a.clockLagBehindPlane)
	route.PortHistory = &a.depotPortHistory
	return route
}

func routeToDepot(store *credential.Store, via proxy.Setting, clockLag func() time.Duration) depot.Route {
	route := depot.Route{Proxy: via, ClockLag: clockLag}
	if p, _ := store.PlaneAndGate(); p != nil {
		route.ProxyRootsPEM = p.RootsPEM
	}
	return route
}

func (a *Agent) newDepotUploader(grant *wire.DepotGrant, stuck bool) outputupload.Storage {
	route := a.depotRoute()
	route.CurrentProxy = func() proxy.Setting { return a.proxy.Load().Setting }
	route.OnNoConnection = a.doorbell.OnNoConnection
	route.AvoidPlanePort = stuck // the watcher still probes both ports, at a rate that R45 allows
	return reportingDepotWriter{depot.NewSlotWriter(grant, route), func(err error) {
		a.depotWatch.RecordResult(depot.Location{URL: grant.URL, Pin: grant.Pin}, err)
	}}
}

// reportingDepotWriter reports the result of each upload.
type reportingDepotWriter struct {
	*depot.SlotWriter
	onResult func(error)
}

func (w reportingDepotWriter) Put(ctx context.Context, o depot.Object, data []byte) error {
	err := w.SlotWriter.Put(ctx, o, data)
	w.onResult(err)
	return err
}

func (a *Agent) setUpDepotWatch() {
	a.depotWatch.Probe = func(ctx context.Context, at depot.Location) error { return reachDepot(ctx, at, a.depotRoute()) }
	a.depotWatch.CheckInAcceptedSince = a.checkInAcceptedSince
	a.depotWatch.OnWarningChange = func() {
		a.readinessProbes.RecheckAgentBlockers()
		a.proxyWatch.RequestFailoverTest()
	}
	a.depotWatch.Init()
}

func (a *Agent) checkInAcceptedSince(t time.Time) bool {
	loop := a.checkInLoop.Load()
	if loop == nil || a.stoppedByUser.Load() {
		return false
	}
	age, answered := loop.LastAcceptedAge()
	return answered && age < time.Since(t)
}
