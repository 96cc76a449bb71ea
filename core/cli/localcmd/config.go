package localcmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func configCommand() *command.Command {
	// "parallel" is the only configuration key that is not a global flag.
	parallel := command.Int[int](nil, "parallel", fanout.DefaultParallel, "").Hidden()
	return &command.Command{Name: "config", Args: "[KEY]", Summary: "show each setting and where its value comes from", Max: 1,
		Help: `With KEY, fleet prints only the value. To change a setting, edit ~/.config/fleet/config.toml.
fleet help environment lists the keys and variables. This command does not contact the plane.`,
		Flags: append(command.JSONFlags(false), parallel),
		Run: func(_ context.Context, c *command.Call) error {
			settings, err := operator.Settings(c, parallel)
			if err != nil {
				return err
			}
			if len(c.Args) > 0 {
				key := strings.ReplaceAll(c.Arg(0), "-", "_")
				if settings = slices.DeleteFunc(settings, func(s wire.Setting) bool { return s.Key != key }); len(settings) == 0 {
					return fault.Usagef("unknown key %q", c.Arg(0)).WithHint("fleet config lists the keys")
				}
			}
			doc := wire.Config{Schema: wire.SchemaConfig, Settings: settings, Files: operator.DirsOf(c.Getenv).ConfigFiles()}
			return c.Show(doc, nil, func() error {
				if len(c.Args) > 0 {
					_, err := c.Stdout.Println(settings[0].Value)
					return err
				}
				rows := [][]string{{"KEY", "VALUE", "SOURCE"}}
				for _, s := range settings {
					rows = append(rows, []string{s.Key, cmp.Or(s.Value, "-"), strings.TrimSpace(s.Source + " " + s.From)})
				}
				return c.Stdout.Columns(rows)
			})
		}}
}
