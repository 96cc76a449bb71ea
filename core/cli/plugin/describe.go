package plugin

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/plugins/sdk"
)

func describeCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:      "describe",
		ArgsUsage: "PLUGIN|FILE",
		Summary:   "show what a plugin reports about itself",
		MinArgs:   1,
		MaxArgs:   1,
		Flags:     command.JSONFlags(false),
		Run:       factory.AdaptRun(installenv.WithEnv(b, runDescribe)),
	}
}

func runDescribe(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	path, found, err := resolvePlugin(e, c.Arg(0))
	if err != nil {
		return err
	}

	var d sdk.Description
	if found != nil && found.LockEntry.FileName != "" {
		d = found.LockEntry.Description // the lock file contains the description, so the plugin does not have to run
	} else if d, _, err = e.PluginCatalog.DescribeAndHash(ctx, path); err != nil {
		return err
	}

	if c.WantsJSON() {
		return c.PrintJSON(d)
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
