// Package firstparty lists fleet's own plugins. Like a vendor's plugin, each of them uses only the SDK. The
// program fleet-plugins serves them.
//
// # Adding a plugin
//
//  1. `plugins/service/NAME/` or `plugins/probe/NAME/`, from a copy of `plain` or `host`.
//  2. A test that runs `conformance.Service` or `conformance.Probe`.
//  3. `Plugins` in `plugins/firstparty/firstparty.go`. The build then creates its link and locks it.
//  4. For a service manager, `make artifacts` and `fleet plugin test service-NAME --host HOST`.
package firstparty

import (
	"fleet.example/fleet/plugins/probe/host"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/service/launchd"
	"fleet.example/fleet/plugins/service/openrc"
	"fleet.example/fleet/plugins/service/plain"
	"fleet.example/fleet/plugins/service/systemd"
)

// Program is the file name of the program that contains these plugins.
const Program = "fleet-plugins"

// Plugins returns all of fleet's own plugins.
func Plugins(version string) []sdk.Plugin {
	return append(transportPlugins(version),
		sdk.Service(systemd.Describe(version), systemd.Manager{}),
		sdk.Service(launchd.Describe(version), launchd.Manager{}),
		sdk.Service(openrc.Describe(version), openrc.Manager{}),
		sdk.Service(plain.Describe(version), plain.Manager{}),
		sdk.ProbePlugin(host.Describe(version), host.Probe{}),
	)
}

// Descriptions returns the description of each plugin.
func Descriptions(version string) []sdk.Description {
	var all []sdk.Description
	for _, p := range Plugins(version) {
		all = append(all, p.Description)
	}
	return all
}

// ServiceManagerForImage returns the service manager with this name if disk images can have it, and otherwise nil.
func ServiceManagerForImage(name string) sdk.ServiceManager {
	return map[string]sdk.ServiceManager{"systemd": systemd.Manager{}, "openrc": openrc.Manager{}}[name]
}
