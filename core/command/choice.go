package command

import (
	"fmt"
	"slices"
	"strings"
)

// choice is the value of a Choice flag.
type choice struct {
	value   string
	allowed []string
}

// errChoice is the error for an invalid value of a Choice flag. rewriteUsageError() adds the flag's name to the message.
type errChoice string

func (e errChoice) Error() string { return string(e) }

const choiceErrorPrefix = "must be one of "

func (c *choice) Set(v string) error {
	if !slices.Contains(c.allowed, v) {
		return errChoice(fmt.Sprintf("%s%s, not %q", choiceErrorPrefix, strings.Join(c.allowed, ", "), v))
	}
	c.value = v
	return nil
}

func (c *choice) String() string { return c.value }
