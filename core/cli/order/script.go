package order

import (
	"bytes"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// readScript returns the script in a file, or in standard input for "-".
func readScript(c *command.Call, name string) ([]byte, error) {
	source := c.Input()
	if name != "-" {
		f, err := textfile.Open(c.File(name))
		if err != nil {
			return nil, fmt.Errorf("cannot read the script: %w", err)
		}
		defer f.Close()
		source = f
	}
	saved, err := readOrderPart(source, "the script")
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
		return nil, fault.Usagef("the script %s is not text", name).WithSteps(remedy.Fix("to run a program, copy it with fleet cp, and name it after --"))
	case len(script) > wire.MaxOrderInput:
		return nil, fault.Usagef("in UTF-8, the script is longer than %d KiB, the limit for an order", wire.MaxOrderInput>>10)
	}
	return script, nil
}

// scriptName returns the name under which lists show a script.
func scriptName(file string) wire.Exact {
	if file == "-" {
		return "script"
	}
	return wire.Exact(filepath.Base(file))
}

// isForeignScript reports whether argv starts a shell that reads a script in Windows format from "input".
func isForeignScript(argv []string, input []byte) bool {
	return slices.Contains([]string{"sh", "bash", "dash", "ash", "ksh", "zsh"}, path.Base(argv[0])) &&
		!slices.Contains(argv, "-c") && textfile.HasForeignLine(input)
}

func noteForeignScript(c *command.Call) {
	c.Notef("fleet: the script has CR line ends or a byte order mark, which the shell reads as part of the commands\nhint: use --script FILE, which converts the script, or convert it with dos2unix")
}
