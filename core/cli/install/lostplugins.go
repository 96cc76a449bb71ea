package install

import (
	"maps"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
)

// pluginLoss describes the plugins that the old machine had and its replacement is missing. It is the zero value if there
// are none. The old machine's list comes from the plane, so it can cause a warning but no refusal.
type pluginLoss struct {
	missingPlugins        string
	missingServiceManager string // the old machine's service manager, if its plugin is among them
}

func lostPlugins(old wire.MachineAgent, next artifact.Contents) (loss pluginLoss) {
	missing := slices.DeleteFunc(artifact.ContentsReportedByPlane(old).Plugins, func(p wire.MachinePlugin) bool { return next.HasPlugin(p.Name) })
	loss.missingPlugins = wire.FormatPlugins(missing)
	if (artifact.Contents{Plugins: missing}).HasPlugin("service-" + old.ServiceManager) {
		loss.missingServiceManager = old.ServiceManager
	}
	return loss
}

// warn prints the loss and its fix, for the new machines with these names.
func (l pluginLoss) warn(notef func(string, ...any), names ...string) {
	if l.missingPlugins == "" {
		return
	}

	machine := "MACHINE"
	if len(names) == 1 {
		machine = command.Quote(names[0])
	}

	notef("warning: the replacement for %s is missing plugins that the old machine had: %s", fanout.FoldedNamesWithCount(names), l.missingPlugins)
	notef("add them to this workstation with fleet plugin install, and once the machine has joined, run: fleet update %s --or-order", machine)
	if l.missingServiceManager != "" {
		notef("the old agent ran under %[1]s, so the new one may not start after a reboot; install it with --service-manager %[1]s", l.missingServiceManager)
	}
}

// warnOfLostPlugins compares the machines that admit replaces with the plugins of this workstation, which go into its
// join scripts and bundles.
func warnOfLostPlugins(e *installenv.Env, newMachines []newMachine) {
	names := map[pluginLoss][]string{}
	for _, n := range newMachines {
		if len(n.replacedAgent.VendorPlugins) > 0 {
			loss := lostPlugins(n.replacedAgent, artifactContentsFor(e, n.replacedAgent))
			names[loss] = append(names[loss], n.name)
		}
	}

	byName := func(a, b pluginLoss) int { return slices.Compare(names[a], names[b]) }
	for _, loss := range slices.SortedFunc(maps.Keys(names), byName) {
		loss.warn(e.Call.Notef, names[loss]...)
	}
}

// artifactContentsFor returns what this workstation would install on the agent's platform. That is nothing if it cannot
// install there.
func artifactContentsFor(e *installenv.Env, agent wire.MachineAgent) artifact.Contents {
	artifacts, err := e.ArtifactComposer()
	if err != nil || !slices.Contains(artifact.Architectures(agent.OS), agent.Arch) {
		return artifact.Contents{}
	}
	recipe, _ := artifacts.RecipeWithAllPlugins(agent.OS, agent.Arch)
	return recipe.Contents
}

// printReplacedPlugins is for approve, which cannot know the plugins of a machine that has not checked in.
func (n newMachine) printReplacedPlugins(notef func(string, ...any)) {
	if plugins := artifact.ContentsReportedByPlane(n.replacedAgent).Plugins; len(plugins) > 0 {
		notef("the old %s had the plugins %s; once the new one has joined, check that it has them too: fleet show %s",
			n.name, wire.FormatPlugins(plugins), command.Quote(n.name))
	}
}
