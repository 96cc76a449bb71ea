//go:build !onmachine

package firstparty

import (
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/transports/direct"
	"fleet.example/fleet/transports/proxycommand"
	"fleet.example/fleet/transports/proxyjump"
)

// transportPlugins returns the plugins that only a workstation needs. The fleet-plugins binary that is installed on
// machines is built without them, and therefore without an SSH client.
func transportPlugins(version string) []sdk.Plugin {
	return []sdk.Plugin{
		sdk.TransportPlugin(direct.Describe(version), direct.Transport{}),
		sdk.TransportPlugin(proxyjump.Describe(version), &proxyjump.Transport{}),
		sdk.TransportPlugin(proxycommand.Describe(version), &proxycommand.Transport{}),
	}
}
