package agent

import (
	"fleet.example/fleet/agentd/upload"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/wire"
)

// dialDepot returns a connection to a depot through the machine's proxy.
func (a *Agent) dialDepot(d *wire.OrderDepot) upload.Storage {
	var roots string // an https:// proxy may have its certificate from the plane's root
	if p, _ := a.store.Plane(); p != nil {
		roots = p.RootsPEM
	}
	return depot.NewWriter(d, a.proxy.Load().Setting, roots)
}
