package command

import (
	"context"
	"errors"
	"flag"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// parseFlags reads the values of the flags from the command line and the environment.
//
// It uses the flag types from urfave/cli, but avoids cli.App.Run, which needs text/template for its help
// pages. Linking text/template makes the linker keep every exported method in the program, which would cost
// agentd about 2 MB of memory.
func (inv *invocation) parseFlags(ctx context.Context) (*cli.Context, error) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range inv.flags {
		if s, ok := f.(*cli.StringSliceFlag); ok {
			values := &list{keepSpace: s.KeepSpace}
			for _, name := range namesOf(s) {
				set.Var(values, name, "")
			}
			continue
		}
		if err := f.Apply(set); err != nil {
			return nil, errors.New(misuse(err, inv.flags))
		}
		names := namesOf(f)
		for _, alias := range names[1:] { // parsing sets only the primary name, so the aliases share its value
			set.Lookup(alias).Value = set.Lookup(names[0]).Value
		}
	}
	if err := set.Parse(inv.normal); err != nil {
		return nil, errors.New(misuse(err, inv.flags))
	}
	values := cli.NewContext(nil, set, nil)
	values.Context, values.Command.Flags = ctx, inv.flags
	return values, nil
}

// list is the value of a cli.StringSliceFlag. Unlike the library's own value, it does not split at
// commas. It has no default and reads no environment variable.
type list struct {
	values    []string
	keepSpace bool
}

func (l *list) Set(value string) error {
	if !l.keepSpace {
		value = strings.TrimSpace(value)
	}
	l.values = append(l.values, value)
	return nil
}

func (l *list) String() string { return strings.Join(l.values, " ") }
func (l *list) Get() any       { return l.values }

// StringSlice returns all values of a flag that can be repeated.
func (c *Call) StringSlice(name string) []string {
	values, _ := c.Value(name).([]string)
	return slices.Clone(values)
}

// IsSet reports whether the command line, the environment or the configuration sets a flag.
func (c *Call) IsSet(name string) bool {
	f := lookup(c.Command.Flags, name)
	return f != nil && slices.ContainsFunc(c.LocalFlagNames(), func(given string) bool { return slices.Contains(namesOf(f), given) })
}

// namesOf returns the name and the aliases of a flag. For common flag types it reads the fields directly,
// because Flag.Names is slow: it runs a regular expression on every name.
func namesOf(f cli.Flag) []string {
	switch f := f.(type) {
	case *cli.BoolFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.StringFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.StringSliceFlag:
		return append([]string{f.Name}, f.Aliases...)
	}
	return f.Names()
}
