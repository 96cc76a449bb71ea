// Package cli implements the fleet-front program and holds the table of all fleet commands. It imports no SSH
// client or plugin code, so that fleet-front starts in a few milliseconds. Commands that need SSH or plugins
// run in fleet-host. The package uses the agent and the plane only through their APIs.
package cli
