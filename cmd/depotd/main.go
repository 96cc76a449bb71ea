// Command depotd is the built-in depot. fleet depot serve starts it.
package main

import (
	"os"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot/server"
)

// version is set by the build.
var version = "dev"

func main() { os.Exit(server.App(version).Main(os.Args, command.OS())) }
