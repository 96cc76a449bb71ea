package command

import (
	"fmt"
	"slices"
	"strings"
)

// choiceValue is the value of a Choice flag.
type choiceValue struct {
	value   string
	allowed []string
}

// errChoice is the error for an invalid value of a Choice flag. rewriteUsageError() adds the flag's name to the message.
type errChoice string

func (e errChoice) Error() string { return string(e) }

const choiceErrorPrefix = "must be one of "

func (c *choiceValue) Set(v string) error {
	if !slices.Contains(c.allowed, v) {
		return errChoice(fmt.Sprintf("%s%s, not %q", choiceErrorPrefix, strings.Join(c.allowed, ", "), v))
	}
	c.value = v
	return nil
}

func (c *choiceValue) String() string { return c.value }
