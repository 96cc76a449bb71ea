// Command fleet-plugins contains all of fleet's own plugins. The executable of each plugin is a symbolic link to this
// program. See package firstparty.
package main

import (
	"os"

	"fleet.example/fleet/plugins/firstparty"
)

// version is set by the build.
var version = "dev"

func main() { os.Exit(firstparty.Main(os.Args, version, os.Stdout, os.Stderr)) }
