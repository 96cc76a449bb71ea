// Command fleet-plugins contains all of fleet's own plugins. Each plugin is a symbolic link to this program. One
// program is much smaller than one per plugin, because all plugins need the gRPC code.
//
// The build runs the program as fleet-plugins to list the plugins, create the links and write plugins.lock.
// agentd runs it to register, update and uninstall the agent, to serve a relayed connection, to apply a patch, and to
// compress a copy. fleet runs it as the gateway of sudo, and as the bridge.
package main

import "os"

// version is set by the build.
var version = "dev"

func main() { os.Exit(dispatch(os.Args, version, os.Stdout, os.Stderr)) }
