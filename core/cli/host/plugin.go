package host

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// catalogToChange returns the person's plugin catalog, or the system-wide catalog if --system is set.
func catalogToChange(b Build, c *command.Call) (*plugin.Catalog, error) {
	if !c.Bool("system") {
		e, err := newEnv(b, c)
		if err != nil {
			return nil, err
		}
		return e.catalog, nil
	}
	if os.Geteuid() != 0 {
		return nil, fault.New(fault.Refused, wire.CodeForbidden, "only root can change the plugins of all users").
			WithHint("sudo %s --system", command.Quote(c.Without("system")...))
	}
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find the fleet executable: %w", err)
	}
	plugins := plugin.ForSystem(self, plugin.SystemDir)
	plugins.Version = b.Version
	return plugins, nil
}

func runPluginRemove(_ context.Context, b Build, c *command.Call) error {
	plugins, err := catalogToChange(b, c)
	if err != nil {
		return err
	}
	return plugins.Remove(c.Arg(0))
}

func runPluginList(_ context.Context, e *env, c *command.Call) error {
	doc, err := e.catalog.List()
	if err != nil {
		return fmt.Errorf("cannot list plugins: %w", err)
	}
	if c.WantsJSON() {
		return c.Print(doc)
	}
	rows := [][]string{{"PATH", "STATE", "WHY"}}
	version := map[string]string{}
	for _, p := range doc.Plugins {
		version[p.Path] = p.Version
	}
	for _, p := range doc.Paths {
		why := p.Why
		switch p.State {
		case plugin.StateTaken:
			why = version[p.Path]
		case plugin.StateSearched, plugin.StateAbsent:
			why = p.Source
		}
		rows = append(rows, []string{p.Path, p.State, why})
	}
	return c.Stdout.Columns(rows)
}

func runPluginInstall(ctx context.Context, b Build, c *command.Call) error {
	plugins, err := catalogToChange(b, c)
	if err != nil {
		return err
	}
	p, err := plugins.Install(ctx, c.Arg(0))
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(plugin.ListDoc{Schema: plugin.SchemaPlugins, Plugins: []plugin.PluginDoc{p}, Paths: []plugin.PathDoc{}})
	}
	_, err = c.Stdout.Printf("%s %s installed\nsha256 %s\n", p.File, p.Version, p.SHA256)
	return err
}

// pluginPath resolves the command's argument, a path or a plugin name, to the plugin's executable.
func pluginPath(e *env) (path string, found *plugin.Found, err error) {
	what := e.call.Arg(0)
	if strings.ContainsRune(what, filepath.Separator) {
		path, err = filepath.Abs(what)
		return path, nil, err
	}
	f, err := e.catalog.Lookup(what)
	return f.Path, &f, err
}

func runPluginDescribe(ctx context.Context, e *env, c *command.Call) error {
	path, found, err := pluginPath(e)
	if err != nil {
		return err
	}
	var d sdk.Description
	if found != nil && found.Entry.File != "" {
		d = found.Entry.Description // the lock file contains the description, so the plugin does not have to run
	} else if d, _, err = e.catalog.Describe(ctx, path); err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(d)
	}
	return printDescription(c.Stdout, path, d)
}

func printDescription(out *command.Text, path string, d sdk.Description) error {
	targets := strings.Join(d.Targets, ", ")
	if targets == "" {
		targets = "any system"
	}
	rows := [][]string{{"plugin", d.FileName() + " " + d.Version}, {"file", path}, {"summary", d.Summary},
		{"protocols", strings.Join(d.Protocols, ", ")}, {"systems", targets}}
	for i, c := range d.Commands {
		label := ""
		if i == 0 {
			label = "may run"
		}
		rows = append(rows, []string{label, strings.Join(c, " ")})
	}
	return out.Columns(rows)
}
