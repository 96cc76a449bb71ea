package plugin

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
)

// Command returns fleet plugin.
func Command(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "plugin",
		Summary: "manage plugins",
		Help: `fleet looks for plugins in $FLEET_PLUGIN_DIR, in $XDG_DATA_HOME/fleet/plugins, next to its own
programs, and in /usr/lib/fleet/plugins, but never in PATH. A plugin and its parent directories
must not be writable by other users.

fleet runs its own plugins if they match the plugins.lock file next to its programs. It runs a
vendor's plugin only after fleet plugin install has recorded its SHA-256, or after you have agreed
to your team's pin with fleet plugin sync. A pinned plugin wins over your own build of that name.

To connect with a vendor's transport, add --transport NAME and --transport-option KEY=VALUE to
fleet install or fleet host link. The machine's link stores these settings. To choose a
transport for many hosts, add a rule to ~/.config/fleet/config.toml:

  [[transport]]
  name = "socks5"
  hosts = ["*.plant.example.org"]
  options = { proxy = "127.0.0.1:1080" }

PLUGIN is NAME, KIND-NAME or fleet-KIND-NAME, such as runit or service-runit.`,
		Sub: []*command.Command{
			listCommand(b), installCommand(b), syncCommand(b), removeCommand(b), describeCommand(b), testCommand(b), tcpRelayCommand(),
		},
	}
}

const (
	systemFlag = "system"
	teamFlag   = "team"
)

// scopeOptions says whose plugins a command changes.
type scopeOptions struct {
	systemWide, forTeam bool
	signKeyFile         string
}

// open returns the catalog to change. The Env is nil with --system, which needs no home directory and ignores the team.
func (opts *scopeOptions) open(ctx context.Context, b installenv.Build, c *factory.Call) (*plugin.Catalog, *installenv.Env, error) {
	if opts.systemWide && opts.forTeam {
		return nil, nil, fault.Usagef("cannot use --system with --team")
	}
	if opts.systemWide {
		catalog, err := systemCatalog(b, c)
		return catalog, nil, err
	}

	e, err := installenv.New(b, c)
	if err != nil {
		return nil, nil, err
	}

	c.Factory.FetchTeamForJob(ctx)
	if opts.forTeam || knowsOfPins(c) { // otherwise the change is local, and must not wait for the depot
		c.Factory.FetchTeamOnce()
	}
	return e.PluginCatalog, e, nil
}

// knowsOfPins reports whether this workstation's copy of the team's directory pins any plugin.
func knowsOfPins(c *factory.Call) bool {
	p := c.Factory.PlaneIfAny()
	return p != nil && len(p.Team().PluginPins()) > 0
}

func systemCatalog(b installenv.Build, c *factory.Call) (*plugin.Catalog, error) {
	if os.Geteuid() != 0 {
		return nil, fault.New(fault.Refused, wire.CodeForbidden, "only root can change plugins for all users").
			WithHint("%s", c.RerunCommand(command.WithShellPrefix("sudo"), command.WithFlag(systemFlag)))
	}

	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find the fleet executable: %w", err)
	}

	plugins := plugin.SystemWideCatalog(self, plugin.SystemDir)
	plugins.FleetVersion = b.Version
	return plugins, nil
}

// resolvePlugin resolves a path or a plugin name to the plugin's executable.
func resolvePlugin(e *installenv.Env, what string) (path string, found *plugin.Candidate, err error) {
	if strings.ContainsRune(what, filepath.Separator) {
		path, err = filepath.Abs(what)
		return path, nil, err
	}

	e.UseSelectedTeamPlugins()
	f, err := e.PluginCatalog.LookupByAnyName(what)
	return f.Path, &f, err
}
