// Command fleet-host runs every command of fleet, and the process that shares SSH connections. The small launcher
// "fleet" starts it.
package main

import (
	"os"
	"time"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/interrupt"
	"fleet.example/fleet/core/system/maxprocs"
)

// version and artifactSigner are set by the build.
var (
	version        = "dev"
	artifactSigner string
)

func main() {
	widen := time.AfterFunc(20*time.Millisecond, maxprocs.UseAll)
	std := command.OS()
	std.HasControllingTerminal = interrupt.HasTerminal
	std.KeepsInterruptIgnored = true
	std.OnKeystrokeRelayStart = func() { // with more processors, each keystroke would wake a second thread
		widen.Stop()
		maxprocs.UseOne()
	}
	os.Exit(cli.Main(os.Args, std, installenv.Build{Version: version, ArtifactSignerKey: artifactSigner}))
}
