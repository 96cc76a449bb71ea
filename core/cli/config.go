package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/autobackup"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/attach"
	"fleet.example/fleet/core/remote/fanout"
)

type configOptions struct {
	key string
}

// nonGlobalConfigFlags declares the configuration keys that are not global flags. factory.EffectiveSettings reads their values.
func nonGlobalConfigFlags() command.Flags {
	return command.Flags{command.Int(new(int), "parallel", fanout.DefaultParallel, ""), new(attach.DetachKey).Flag(), autobackup.OffSetting()}.Hidden()
}

func configCommand() *command.Command {
	var opts configOptions
	return &command.Command{
		Name:      "config",
		ArgsUsage: "[KEY]",
		Summary:   "show each setting and where its value comes from",
		Help: `With KEY, fleet prints only the value. To change a setting, edit ~/.config/fleet/config.toml.
fleet help environment lists the keys and variables. This command does not contact the plane.`,
		Flags:      command.ListFlags().With(nonGlobalConfigFlags()...),
		MaxArgs:    1,
		Positional: []*string{&opts.key},
		Run:        factory.AdaptRun(func(_ context.Context, c *factory.Call) error { return runConfig(c, opts) }),
	}
}

func runConfig(c *factory.Call, opts configOptions) error {
	settings, err := factory.EffectiveSettings(c, nonGlobalConfigFlags()...)
	if err != nil {
		return err
	}
	oneKey := len(c.Args) > 0
	if oneKey {
		key := strings.ReplaceAll(opts.key, "-", "_")
		settings = slices.DeleteFunc(settings, func(s wire.Setting) bool { return s.Key != key })
		if len(settings) == 0 {
			return fault.Usagef("unknown key %q", opts.key).WithHint("fleet config lists the keys")
		}
	}

	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, wire.Config{Schema: wire.SchemaConfig, Settings: settings, SearchedFiles: c.Factory.Dirs.ConfigFiles()}, settings)
	}
	if oneKey {
		_, err := c.Stdout.Println(settings[0].Value)
		return err
	}
	rows := [][]string{{"KEY", "VALUE", "SOURCE"}}
	for _, s := range settings {
		rows = append(rows, []string{s.Key, cmp.Or(s.Value, "-"), strings.TrimSpace(s.SourceKind + " " + s.FromName)})
	}
	return c.PrintTable(rows)
}
