package relay

import (
	"errors"
	"slices"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
)

// proxyChooser chooses the proxy for each of a relay's connections to the depot. A stored setting is never bypassed. The service's
// HTTPS_PROXY may be a system-wide default that cannot reach the depot, so a relay uses it only if it cannot connect directly.
type proxyChooser struct {
	source          proxy.SettingSource
	lastNeededProxy bool // the last connection needed the service's proxy
}

// tryDirectAndProxy calls connect() with each permitted setting, until one reaches the depot at the URL.
func (c *proxyChooser) tryDirectAndProxy(url string, connect func(proxy.Setting) error) (err error) {
	setting, isStored, _ := c.source.Read() // the agent reports an unreadable file
	if isStored || !setting.IsUsedFor(url) {
		return connect(setting)
	}

	routes := []proxy.Setting{{}, setting}
	if c.lastNeededProxy {
		slices.Reverse(routes)
	}
	for _, via := range routes {
		if err = connect(via); !errors.Is(err, depot.ErrUnreachable) {
			c.lastNeededProxy = !via.URL.Empty()
			break
		}
	}
	return err
}
