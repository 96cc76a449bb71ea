package agent

import (
	"os"

	"fleet.example/fleet/core/client/proxy"
)

// proxyState is the proxy setting in use. It is in memory, because a check must not wait for the disk
// (R17).
type proxyState struct {
	proxy.Setting
	err error // why the stored setting cannot be read
}

// loadProxy reads the stored setting. If none is stored, it uses the service's environment variables.
// If the file cannot be read, it keeps the current setting.
func (a *Agent) loadProxy() {
	stored, err := proxy.Load(a.Dirs.Data)
	next := &proxyState{proxy.FromEnv(os.Getenv), err}
	if stored != nil {
		next.Setting = *stored
	} else if last := a.proxy.Load(); err != nil && last != nil {
		next.Setting = last.Setting
	}
	if err != nil {
		a.Log.Warn("the stored proxy setting is ignored", "error", err)
	}
	a.proxy.Store(next)
}

// usesProxy reports whether requests for the plane's URL go through a proxy.
func (a *Agent) usesProxy() bool {
	p, _ := a.store.Plane()
	return p != nil && a.proxy.Load().UsedFor(p.URL)
}
