package cli

import (
	"fmt"
	"io"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// maxSharedInput limits the input of a command on several machines, in bytes. The input stays in
// memory, because it can be secret.
const maxSharedInput = 64 << 20

// sharedInput reads the input of a command on several machines. It reads to the end before any command
// starts, so that no machine runs half a script.
func sharedInput(c *command.Call) ([]byte, error) {
	if command.IsTerminal(c.Stdin) {
		c.Notef("fleet: type the input for all machines, and end it with Ctrl-D")
	}
	input, err := io.ReadAll(io.LimitReader(c.Input(), maxSharedInput+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}
	if len(input) > maxSharedInput {
		return nil, fault.Usagef("the input is too large for several machines (limit %s); no command was started", byteSize(maxSharedInput)).
			WithHint("fleet cp copies a file of any size to many machines")
	}
	return input, nil
}
