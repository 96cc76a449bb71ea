package plugin

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/core/workstation/teamplugins"
)

func listCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "ls",
		Summary: "list the team's pins, the paths searched, and why each file was accepted or rejected",
		Flags:   command.ListFlags(),
		Run:     factory.AdaptRun(installenv.WithEnv(b, runList)),
	}
}

// nonPluginPrograms are installed next to the first-party plugins, but are not plugins.
var nonPluginPrograms = []string{"fleet-host", "fleet-plugins"}

func runList(_ context.Context, e *installenv.Env, c *factory.Call) error {
	team := e.UseSelectedTeamPlugins()
	doc, err := e.PluginCatalog.List()
	if err == nil {
		doc.Pins, err = describePins(e.PluginCatalog, team)
	}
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

	for _, pin := range doc.Pins {
		why := fmt.Sprintf("%s for %s, signed by %s", pin.Version, strings.Join(slices.Sorted(maps.Keys(pin.SHA256ByPlatform)), ", "), pin.Signer)
		if !pin.IsSynced {
			why += "; not synced"
		}
		rows = append(rows, []string{"team:" + pin.Name, "pinned", why})
	}

	return c.PrintTable(rows)
}

func describePins(catalog *plugin.Catalog, team *teamdir.View) (docs []plugin.PinDoc, _ error) {
	missing, err := catalog.MissingPins()
	for _, pin := range teamplugins.Pins(team) {
		isMissing := slices.ContainsFunc(missing, func(m plugin.Pin) bool { return m.Name() == pin.Name() })
		docs = append(docs, plugin.PinDoc{Name: pin.Name(), Version: pin.Description.Version,
			SHA256ByPlatform: pin.SHA256ByPlatform, Signer: teamplugins.SignerName(team, pin), IsSynced: !isMissing})
	}
	return docs, err
}
