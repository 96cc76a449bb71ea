// Command fleet-front implements fleet's commands. The small "fleet" launcher executes fleet-front for
// every command line that the launcher cannot handle.
package main

import (
	"os"
	"time"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/single"
)

// version is set by the build.
var version = "dev"

func main() {
	widen := time.AfterFunc(time.Second, single.Widen)
	std := command.OS()
	std.Typing = func() { widen.Stop() } // keep GOMAXPROCS at 1, or each keystroke would wake a second thread
	os.Exit(cli.Main(os.Args, std, version))
}
