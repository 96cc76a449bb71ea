package advice

import (
	"fmt"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// PluginDrift lists the machines that differ from the team's pin of one plugin, by name or ID.
type PluginDrift struct {
	Name, Version string
	// Outdated machines are missing the plugin, or have a build that a plain update replaces.
	Outdated []string
	// Newer machines have a higher version than the pin may replace.
	Newer []string
}

// pluginItems returns the machines that do not have the builds that the team has pinned.
func (f *Facts) pluginItems() (items []Item) {
	who := f.Caller.fullMemberToAsk()
	for _, d := range f.PluginDrifts {
		pinned := fmt.Sprintf("the team's build of %s %s", d.Name, d.Version)
		if len(d.Outdated) > 0 {
			update := remedy.Fix("", updateArgs(d.Outdated)...)
			items = append(items, machinesItem("plugin_outdated", "without "+pinned, d.Outdated, update.PerformedBy(who)))
		}
		if len(d.Newer) == 0 {
			continue
		}

		var steps []remedy.Step
		if f.Team != nil && f.Team.SharedThroughGit {
			steps = append(steps, remedy.Fix("first pull the team's directory, which may have a newer pin"))
		}
		steps = append(steps,
			remedy.Fix("to return to the pinned version", append(updateArgs(d.Newer), "--downgrade-plugin", d.Name)...).PerformedBy(who),
			remedy.Accept("to pin the newer version", "plugin", "install", "--team", "FILE").WithPlaceholder().PerformedBy(f.Caller.adminToAsk()))
		items = append(items, machinesItem("plugin_newer", "with a newer version than "+pinned, d.Newer, steps...))
	}
	return items
}

// updateArgs returns the command that updates these machines. It names them only if they are few.
func updateArgs(names []string) []string {
	args := []string{"update", "--all"}
	if len(names) <= wire.MaxOverviewNames {
		args = appendSafeArgs(names, "update")
	}

	args = append(args, "--or-order")
	if len(names) > 1 {
		args = append(args, "--canary", "1")
	}
	return args
}
