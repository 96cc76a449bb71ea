package osservice

import (
	"io"
	"os"
	"path/filepath"
	"strconv"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin"
)

// PluginsIn returns a catalog of the plugins in a directory, for the installation in `data`. Their log lines and panics go to log.
func PluginsIn(dir, data, version string, log io.Writer) *plugin.Catalog {
	return PluginsOf(filepath.Join(dir, artifact.Plugins), data, version, hclog.Info, log)
}

// PluginsOf is like PluginsIn, for the plugins beside a program. It logs only at or above the level.
func PluginsOf(program, data, version string, level hclog.Level, log io.Writer) *plugin.Catalog {
	c := plugin.MachineCatalog(program, PluginSocketDir(data))
	c.FleetVersion = version
	c.Log = hclog.New(&hclog.LoggerOptions{Name: "service", Level: level, Output: log})
	c.PluginStderr = plugin.StderrLog{AgentDataDir: data}
	return c
}

// PluginSocketDir returns the directory for the sockets of plugins. Remove it after they have exited.
func PluginSocketDir(data string) string {
	if dir := filepath.Join(data, "plugin"); plugin.FitsSocketBaseLimit(dir) {
		return dir
	}
	return "/tmp/fleet-register-" + strconv.Itoa(os.Geteuid())
}
