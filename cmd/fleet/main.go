// Command fleet manages machines that accept no inbound connections. This program is a small launcher. It
// passes the command line to the running mux if possible, and otherwise execs fleet-host.
package main

import (
	"os"

	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/system/maxprocs"
)

// version is set by the build.
var version = "dev"

func main() { os.Exit(frontend.Main(os.Args, version, maxprocs.UseAll)) }
