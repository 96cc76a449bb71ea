package agent

import (
	"fleet.example/fleet/agentd/upload"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// depotRoute returns the machine's current way to a depot.
func (a *Agent) depotRoute() depot.Route {
	route := depot.Route{Proxy: a.proxy.Load().Setting}
	if p, _ := a.store.Plane(); p != nil {
		route.ProxyRoots = p.RootsPEM
	}
	return route
}

func (a *Agent) dialDepot(grant *wire.DepotGrant) upload.Storage {
	return depot.NewWriter(grant, a.depotRoute())
}
