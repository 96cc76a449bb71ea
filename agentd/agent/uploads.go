package agent

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// depotRoute returns the machine's current way to a depot.
func (a *Agent) depotRoute() depot.Route {
	return routeToDepot(a.store, a.proxy.Load().Setting, a.clockLag)
}

func routeToDepot(store *credential.Store, via proxy.Setting, clockLag func() time.Duration) depot.Route {
	route := depot.Route{Proxy: via, ClockLag: clockLag}
	if p, _ := store.Plane(); p != nil {
		route.ProxyRoots = p.RootsPEM
	}
	return route
}

func (a *Agent) dialDepot(grant *wire.DepotGrant) outputupload.Storage {
	return watchedWriter{depot.NewWriter(grant, a.depotRoute()), func(err error) {
		if a.depotBlock.note(err, grant.URL) {
			a.probes.Recheck()
		}
	}}
}

// watchedWriter reports the result of each upload.
type watchedWriter struct {
	*depot.Writer
	report func(error)
}

func (w watchedWriter) Put(ctx context.Context, o depot.Object, data []byte) error {
	err := w.Writer.Put(ctx, o, data)
	w.report(err)
	return err
}

// depotBlock holds the warning depot_blocked, from an upload that the proxy forbids until one that reaches a depot. A
// depot or a link that is only down changes nothing.
type depotBlock struct{ warning atomic.Pointer[wire.Blocker] }

// note takes the result of an upload, and reports whether the warning has begun or ended. The warning has only the
// depot's port, because the plane must not learn where the depot or the proxy is.
func (d *depotBlock) note(err error, depotURL string) (changed bool) {
	if err == nil || errors.As(err, new(*depot.Refusal)) {
		return d.warning.Swap(nil) != nil
	}
	u, badURL := url.Parse(depotURL)
	if badURL != nil || !depot.ProxyForbids(err) {
		return false
	}
	port := cmp.Or(u.Port(), "443")
	remedy := "configure the proxy to allow the depot's host name and port"
	if port != "443" {
		remedy = "allow CONNECT to port " + port + ` at the proxy (in Squid: SSL_ports), or follow "Use only port 443" in docs/guides/plane.md`
	}
	return d.warning.Swap(&wire.Blocker{Code: wire.CodeDepotBlocked, Severity: wire.SeverityWarn, Remedy: remedy,
		Detail: "the machine's proxy refuses to connect to the depot on port " + port + ", so output, file transfers and shells cannot get through"}) == nil
}
