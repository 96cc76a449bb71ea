package plugin

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
)

func listCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "ls",
		Summary: "list the paths searched for plugins, and why each file was accepted or rejected",
		Flags:   command.ListFlags(),
		Run:     factory.AdaptRun(installenv.WithEnv(b, runList)),
	}
}

// nonPluginPrograms are installed next to the first-party plugins, but are not plugins.
var nonPluginPrograms = []string{"fleet-host", "fleet-plugins"}

func runList(_ context.Context, e *installenv.Env, c *factory.Call) error {
	doc, err := e.PluginCatalog.List()
	if err != nil {
		return fmt.Errorf("cannot list plugins: %w", err)
	}
	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, doc, doc.Plugins)
	}

	rows := [][]string{{"PATH", "STATE", "WHY"}}
	version := map[string]string{}
	for _, p := range doc.Plugins {
		version[p.Path] = p.Version
		if len(p.Platforms) > 0 {
			version[p.Path] += " for " + strings.Join(p.Platforms, ", ")
		}
	}

	for _, p := range doc.SearchedPaths {
		state := p.State
		why := p.Why
		switch p.State {
		case plugin.StateTaken:
			state = "active"
			why = version[p.Path]
		case plugin.StateIgnored:
			if slices.Contains(nonPluginPrograms, filepath.Base(p.Path)) {
				continue
			}
		case plugin.StateSearched, plugin.StateAbsent:
			why = p.Source
		}

		rows = append(rows, []string{p.Path, state, why})
	}

	return c.PrintTable(rows)
}
