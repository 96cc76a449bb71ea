package operator

import (
	"strings"

	"github.com/urfave/cli/v2"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/wire"
)

// Settings returns the effective value of each global flag, and where that value was set. "further" lists
// additional flags to include. Settings does not contact the plane.
func Settings(c *command.Call, further ...cli.Flag) ([]wire.Setting, error) {
	d := DirsOf(c.Getenv)
	_, files, err := readSettings(d)
	if err != nil {
		return nil, err
	}
	var all []wire.Setting
	for _, f := range append(CommonFlags(), further...) {
		name := f.Names()[0]
		s := wire.Setting{Key: strings.ReplaceAll(name, "-", "_"), Value: c.String(name), Source: wire.SettingDefault}
		if doc, ok := f.(cli.DocGenerationFlag); ok && len(doc.GetEnvVars()) > 0 {
			s.Variable = doc.GetEnvVars()[0]
		}
		switch {
		case name == "plane" && s.Value == "":
			if p, err := d.OpenPlane(""); err == nil {
				s.Value, s.Source = p.URL(), wire.SettingLogin
			}
		case c.Typed(name):
			s.Source, s.From = wire.SettingFlag, "--"+name
		case c.Given(name):
			s.Source, s.From = wire.SettingVariable, s.Variable
		case files[name] != "":
			s.Source, s.From = wire.SettingFile, files[name]
		}
		all = append(all, s)
	}
	return all, nil
}
