package factory

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// EffectiveSettings returns the effective value of each global flag, and where that value was set. "further" lists
// additional flags to include. EffectiveSettings does not contact the plane.
func EffectiveSettings(c *Call, further ...command.Flag) ([]wire.Setting, error) {
	d := c.Factory.Dirs
	_, files, err := localstate.LoadSettingsWithSources(d)
	if err != nil {
		return nil, err
	}

	var all []wire.Setting
	for _, f := range c.FlagSettings(cmdflags.CommonFlags().With(further...)) {
		s := wire.Setting{Key: strings.ReplaceAll(f.Flag, "-", "_"), Value: f.Value, EnvVariable: f.EnvVar, SourceKind: wire.SettingDefault}
		switch {
		case f.Flag == cmdflags.PlaneFlag && s.Value == "":
			if p, err := d.OpenPlane(""); err == nil {
				s.Value, s.SourceKind = p.URL(), wire.SettingLogin
			}
		case f.Source == command.FromCommandLine:
			s.SourceKind, s.FromName = wire.SettingFlag, "--"+f.Flag
		case f.Source == command.FromEnv:
			s.SourceKind, s.FromName = wire.SettingVariable, s.EnvVariable
		case files[f.Flag] != "":
			s.SourceKind, s.FromName = wire.SettingFile, files[f.Flag]
		}

		all = append(all, s)
	}

	return all, nil
}
