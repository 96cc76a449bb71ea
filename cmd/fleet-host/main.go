// Command fleet-host runs the fleet commands that need SSH or plugins.
package main

import (
	"os"

	"fleet.example/fleet/core/cli/host"
	"fleet.example/fleet/core/command"
)

// version and artifactSigner are set by the build.
var (
	version        = "dev"
	artifactSigner string
)

func main() {
	os.Exit(host.Main(os.Args, command.OS(), host.Build{Version: version, ArtifactSigner: artifactSigner}))
}
