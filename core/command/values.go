package command

import (
	"errors"
	"flag"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet.example/fleet/core/text/parseduration"
)

// parseFlags reads the values of the flags from the command line and the environment.
//
// It uses the flag types from urfave/cli, but avoids cli.App.Run, which needs text/template for its help
// pages. Linking text/template makes the linker keep every exported method in the program, which would cost
// agentd about 2 MB of memory.
func (inv *invocation) parseFlags(getenv func(string) string) (values *cli.Context, sources map[string]FlagSource, err error) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	sources = map[string]FlagSource{}
	for _, f := range inv.acceptedFlags {
		if f.kind == stringsFlag {
			set.Var(&stringsValue{keepSpace: f.keepSpace}, f.name, "")
			continue
		}
		defined := f.toCLIFlag()
		if err := defined.Apply(set); err != nil {
			return nil, nil, errors.New(rewriteUsageError(err, inv.acceptedFlags))
		}
		if defined.IsSet() {
			sources[f.name] = FromEnv
		}
	}

	if err := set.Parse(inv.normalizedFlags); err != nil {
		return nil, nil, errors.New(rewriteUsageError(err, inv.acceptedFlags))
	}

	set.Visit(func(f *flag.Flag) { sources[f.Name] = FromCommandLine })
	return cli.NewContext(nil, set, nil), sources, inv.applyStrict(set, sources, getenv)
}

// toCLIFlag returns the flag as urfave/cli declares it. It has no alias, because parseCommandLine has replaced aliases already.
func (f *Flag) toCLIFlag() cli.Flag {
	var variables []string
	if f.envVar != "" && f.name != strictFlag {
		variables = []string{f.envVar}
	}

	switch f.kind {
	case boolFlag:
		return &cli.BoolFlag{Name: f.name, EnvVars: variables}
	case intFlag:
		initial, _ := strconv.ParseInt(f.defaultText, 10, 64) // "" means 0
		return &cli.Int64Flag{Name: f.name, EnvVars: variables, Value: initial}
	case countOrPercentFlag:
		initial, _ := strconv.Atoi(f.defaultText) // "" stands for 0
		return &cli.GenericFlag{Name: f.name, EnvVars: variables, Value: &CountOrPercent{N: initial}}
	case durationFlag:
		initial, _ := parseduration.Parse(f.defaultText) // "" means 0
		return &cli.GenericFlag{Name: f.name, EnvVars: variables, Value: &durationValue{initial}}
	case choiceFlag:
		return &cli.GenericFlag{Name: f.name, EnvVars: variables, Value: &choiceValue{f.defaultText, f.allowed}}
	}

	return &cli.StringFlag{Name: f.name, EnvVars: variables, Value: f.defaultText}
}

// formatNonZero returns a default as the help shows it. The help does not show 0.
func formatNonZero(n int64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(n, 10)
}

// stringsValue is the value of a Strings flag. Unlike the library's own value, it does not split at commas. It has no default
// and reads no environment variable.
type stringsValue struct {
	values    []string
	keepSpace bool
}

func (v *stringsValue) Set(value string) error {
	if !v.keepSpace {
		value = strings.TrimSpace(value)
	}
	v.values = append(v.values, value)
	return nil
}

func (v *stringsValue) String() string { return strings.Join(v.values, " ") }
func (v *stringsValue) Get() any       { return v.values }

// FlagSource says where the value of a flag comes from.
type FlagSource int

// Values of FlagSource. A later one has priority over an earlier one.
const (
	FromDefault FlagSource = iota
	FromConfig
	FromEnv
	FromCommandLine
)

// Bind sets the variables of the flags to their values in this call. A command's own flags are bound before it runs.
// Bind is for a package that declares a group of flags for many commands, and reads the group itself. If the command
// lacks one of the flags, its variable stays as it is.
func (c *Call) Bind(flags Flags) {
	for _, f := range flags {
		if c.invocation == nil || !c.invocation.acceptedFlags.has(f.name) {
			continue
		}

		f.storeValue(c.flagValues)
		if f.wasSet != nil {
			*f.wasSet = c.flagSources[f.name] >= FromConfig
		}
		if f.wasSetOutsideConfig != nil {
			*f.wasSetOutsideConfig = c.flagSources[f.name] >= FromEnv
		}
		if f.wasSetOnCommandLine != nil {
			*f.wasSetOnCommandLine = c.flagSources[f.name] == FromCommandLine
		}
	}
}

// FlagSetting is the value of a flag in one call, as text.
type FlagSetting struct {
	Flag   string
	EnvVar string // the flag's environment variable, if it has one
	Value  string
	Source FlagSource
}

// FlagSettings returns the value of each flag, and where that value comes from.
func (c *Call) FlagSettings(flags Flags) []FlagSetting {
	all := make([]FlagSetting, len(flags))
	for i, f := range flags {
		all[i] = FlagSetting{Flag: f.name, EnvVar: f.envVar, Value: c.flagValues.String(f.name), Source: c.flagSources[f.name]}
	}
	return all
}

// FirstGivenFlag returns the first of the flags that the command line or the environment sets, as in "--name". It
// returns "" if there is none.
func (c *Call) FirstGivenFlag(flags Flags) string {
	i := slices.IndexFunc(flags, func(f Flag) bool { return c.flagSources[f.name] >= FromEnv })
	if i < 0 {
		return ""
	}
	return dashed(flags[i].name)
}
