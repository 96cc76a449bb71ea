// Command agentd-shim is the session host: the process that owns one session and its output.
// agentd starts it. See package agentd/shim.
package main

import (
	"os"

	"fleet.example/fleet/agentd/shim"
	_ "fleet.example/fleet/core/system/maxprocs" // copying output needs only one processor
)

func main() { os.Exit(shim.Main()) }
