package agent

import (
	"context"
	"errors"
	"os"

	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/core/client/proxy"
)

// proxyState is the proxy setting in use. It is in memory, because a check-in must not wait for the disk
// (R17).
type proxyState struct {
	proxy.Setting
	readErr error // why the stored setting cannot be read
}

// loadProxy reads the setting again.
func (a *Agent) loadProxy() {
	setting, _, err := a.proxySource.Read()
	if err != nil {
		a.Log.Warn("the stored proxy setting is ignored", "error", err)
	}
	a.proxy.Store(&proxyState{setting, err})
}

// newProxySource is for processes that have the environment of the agent's service.
func newProxySource(data string) *proxy.SettingSource {
	return &proxy.SettingSource{DataDir: data, ServiceEnvSetting: proxy.FromEnv(os.Getenv)}
}

// usesProxy reports whether requests for the plane's URL go through a proxy.
func (a *Agent) usesProxy() bool {
	p, _ := a.credentials.PlaneAndGate()
	return p != nil && a.proxy.Load().IsUsedFor(p.URL)
}

func (a *Agent) setUpProxyWatch() {
	w := &a.proxyWatch
	w.DataDir = a.Dirs.Data
	w.Log = a.Log
	w.CurrentSetting = func() (proxy.Setting, bool) { return a.proxy.Load().Setting, a.usesProxy() }
	w.OnRejectionChange = func() { a.readinessProbes.RecheckAgentBlockers() }
	w.OnNextAdopted = a.ReloadCredentialsAndProxy
	w.ReachPlane = func(ctx context.Context, via proxy.Setting) error {
		if a.stoppedByUser.Load() {
			return errors.New("the agent is stopped")
		}
		return checkin.VerifyReachable(ctx, a.credentials, a.certs, via, a.knownPlaneTime)
	}
	w.Init()
}
