package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// choice is the value of a ChoiceFlag.
type choice struct {
	value   string
	allowed []string
}

// errChoice is the error for an invalid ChoiceFlag value. misuse() adds the flag's name to the message.
type errChoice string

func (e errChoice) Error() string { return string(e) }

const choosing = "must be one of "

func (c *choice) Set(v string) error {
	if !slices.Contains(c.allowed, v) {
		return errChoice(fmt.Sprintf("%s%s, not %q", choosing, strings.Join(c.allowed, ", "), v))
	}
	c.value = v
	return nil
}

func (c *choice) String() string { return c.value }

// ChoiceFlag returns a flag whose value is one of the allowed words. Call.String returns the value.
// Any other word is a usage error, whether it comes from the command line, the environment or the
// configuration.
func ChoiceFlag(name, usage, value string, variables []string, allowed ...string) cli.Flag {
	return &cli.GenericFlag{Name: name, Usage: usage, EnvVars: variables, Value: &choice{value, allowed}}
}
