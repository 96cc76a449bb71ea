package command

import (
	"net/url"
	"slices"
	"strings"
)

// TypedFlag is a flag as it stands on the command line.
type TypedFlag struct {
	Name   string
	Value  string
	Valued bool
}

// Typed returns the flags on the command line, in their order.
func (c *Call) Typed() []TypedFlag {
	if c.line == nil {
		return nil
	}
	var all []TypedFlag
	for _, word := range c.line.normal {
		var f TypedFlag
		f.Name, f.Value, f.Valued = strings.Cut(strings.TrimPrefix(word, "--"), "=")
		all = append(all, f)
	}
	return all
}

// Without returns the command line's words with the named flag removed.
func (c *Call) Without(flag string) []string {
	return c.Line(c.Args, slices.DeleteFunc(c.Typed(), func(f TypedFlag) bool { return f.Name == flag }))
}

// Again returns the command line for a hint, with further flags. See Repeat.
func (c *Call) Again(more ...TypedFlag) string {
	replaced := func(f TypedFlag) bool {
		return slices.ContainsFunc(more, func(m TypedFlag) bool { return m.Name == f.Name })
	}
	return c.Repeat(c.Args, append(slices.DeleteFunc(c.Typed(), replaced), more...))
}

// Repeat is Line, quoted for a hint. It hides the values of variables, which may be secrets, because hints end up in logs.
func (c *Call) Repeat(args []string, flags []TypedFlag) string {
	flags = slices.Clone(flags)
	for i, f := range flags {
		if f.SetsVariable() {
			name, _, _ := strings.Cut(f.Value, "=")
			flags[i].Value = name + "=…"
		} else if u, err := url.Parse(f.Value); err == nil && u.User != nil {
			flags[i].Value = u.Redacted() // a proxy's password
		}
	}
	return Quote(c.Line(args, flags)...)
}

// SetsVariable reports whether the flag is --env NAME=VALUE.
func (f TypedFlag) SetsVariable() bool { return f.Name == "env" && strings.Contains(f.Value, "=") }

// Line returns the words of this command with other arguments and flags.
func (c *Call) Line(args []string, flags []TypedFlag) []string {
	words := []string{c.app}
	for _, cmd := range c.line.path {
		words = append(words, cmd.Name)
	}

	words = append(words, args...)
	for _, f := range flags {
		switch {
		case !f.Valued:
			words = append(words, dashed(f.Name))
		case c.line.flags.lookup(f.Name).kind == boolFlag: // a separate value would be parsed as an argument
			words = append(words, "--"+f.Name+"="+f.Value)
		default:
			words = append(words, dashed(f.Name), f.Value)
		}
	}

	if len(c.Rest) > 0 {
		words = append(append(words, "--"), c.Rest...)
	}

	return words
}

// Has reports whether one of the flags has this name or alias.
func (flags Flags) Has(name string) bool { return flags.has(name) }
