// Command planed is the control plane server.
package main

import (
	"os"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/planed/cli"
)

// version is set by the build.
var version = "dev"

func main() { os.Exit(cli.Main(os.Args, command.OS(), version)) }
