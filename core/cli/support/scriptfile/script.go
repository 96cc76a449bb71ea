// Package scriptfile reads the script that a user gives to fleet run or fleet exec, however an editor has saved it.
package scriptfile

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// Read returns the script in a file, or in standard input for "-".
func Read(c *command.Call, name string) ([]byte, error) {
	source := c.InterruptibleStdin()
	if name != "-" {
		f, err := textfile.OpenInterruptible(c.ResolvePath(name))
		if err != nil {
			return nil, fmt.Errorf("cannot read the script: %w", err)
		}
		defer f.Close()
		source = f
	}

	saved, err := ReadWithinOrderLimit(source, "the script")
	if err != nil {
		return nil, err
	}

	return decodeScript(name, saved)
}

// decodeScript returns a script in the form that an interpreter reads, or an error if an order cannot carry it.
func decodeScript(name string, saved []byte) ([]byte, error) {
	script := textfile.DecodeScript(saved)
	switch {
	case len(bytes.TrimSpace(script)) == 0:
		return nil, fault.Usagef("the script %s is empty", name)
	case bytes.Contains(textfile.FirstLine(script), []byte{0}):
		return nil, fault.Usagef("the script %s is not a text file", name).
			WithSteps(remedy.Fix("to run a binary, copy it with fleet cp, and pass its path after --"))
	case len(script) > wire.MaxOrderInput:
		return nil, fault.Usagef("after conversion to UTF-8, the script exceeds the limit of %d KiB per order", wire.MaxOrderInput>>10)
	}
	return script, nil
}

// DisplayName returns the name under which lists show a script.
func DisplayName(file string) wire.Exact {
	if file == "-" {
		return "script"
	}
	return wire.Exact(filepath.Base(file))
}

// ReadWithinOrderLimit reads a script or standard input. "what" names it in errors.
func ReadWithinOrderLimit(r io.Reader, what string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, wire.MaxOrderInput+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", what, err)
	}
	if len(data) > wire.MaxOrderInput {
		return nil, fault.Usagef("%s exceeds the limit of %d KiB per order", what, wire.MaxOrderInput>>10)
	}
	return data, nil
}
