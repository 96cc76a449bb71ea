package fanout

import (
	"io"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/lookup"
)

// stdinArg is the argument that stands for the names on standard input.
const stdinArg = "-"

// maxStdinBytes limits the list on standard input, in bytes.
const maxStdinBytes = 16 << 20

// IsMachineSet reports whether an argument can stand for several machines.
func IsMachineSet(word string) bool {
	return word == stdinArg || (nameset.HasSetSyntax(word) && !strings.Contains(word, "="))
}

// NamesOneMachine reports whether the arguments name one machine, nothing else selects machines, and the result is not a list.
func NamesOneMachine(c *command.Call) bool {
	return HasOneMachineName(c) && !c.PrintsOneMachineAsList()
}

// HasOneMachineName is like NamesOneMachine, but ignores the output format.
func HasOneMachineName(c *command.Call) bool {
	return len(c.Args) == 1 && !IsMachineSet(c.Args[0]) && c.FirstGivenFlag(SelectionFlags()) == ""
}

// MachineArgs holds the MACHINE arguments, grouped by how they find machines.
type MachineArgs struct {
	NamesOrPrefixes []string // a name, an ID or an ID prefix
	ExactNames      []string // an ID or a name, from a range or a list
	Patterns        []string
	FromStdin       bool // standard input has more words
}

// ParseMachineArgs expands the ranges and lists in the arguments. It does not read standard input.
func ParseMachineArgs(args []string) (MachineArgs, error) {
	var w MachineArgs
	for _, arg := range args {
		var err error
		switch {
		case arg == stdinArg:
			w.FromStdin = true
		case IsMachineSet(arg):
			err = w.expandAndAdd(arg)
		default:
			err = lookup.CheckNameOrID(arg)
			w.NamesOrPrefixes = append(w.NamesOrPrefixes, arg)
		}
		if err != nil {
			return w, err
		}
	}

	return w, nil
}

func (a *MachineArgs) expandAndAdd(set string) error {
	names, err := nameset.Expand(set)
	if err != nil {
		return fault.Usagef("cannot expand %q: %s", printable.EscapeAndTruncate(printable.Line(set), 80), err)
	}

	for _, name := range names {
		if err := lookup.CheckNameOrID(strings.NewReplacer("*", "x", "?", "x").Replace(name)); err != nil {
			return fault.Usagef("%q is not a machine ID, a name or a pattern: %s", printable.Line(name), wire.ErrName)
		}
		if nameset.HasWildcard(name) {
			a.Patterns = append(a.Patterns, name)
		} else {
			a.ExactNames = append(a.ExactNames, name)
		}
	}

	if len(a.ExactNames)+len(a.Patterns) > nameset.MaxNames {
		return fault.Usagef("more than %d machines are named", nameset.MaxNames)
	}

	return nil
}

// AddFromStdin adds the words on standard input, if an argument asks for them. It skips comments, and the heading that
// fleet ls -o name and -o id print.
func (a *MachineArgs) AddFromStdin(c *command.Call) error {
	if !a.FromStdin {
		return nil
	}

	saved, err := io.ReadAll(io.LimitReader(c.InterruptibleStdin(), maxStdinBytes+1))
	if err != nil {
		return fault.Of(err)
	}
	if len(saved) > maxStdinBytes {
		return fault.Usagef("the list of machines is longer than %d bytes", maxStdinBytes)
	}

	lines := strings.Split(string(textfile.Decode(saved)), "\n")
	if heading := strings.TrimSpace(lines[0]); heading == "NAME" || heading == "ID" {
		lines = lines[1:]
	}

	for _, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		for word := range strings.FieldsSeq(line) {
			if err := a.expandAndAdd(word); err != nil {
				return err
			}
		}
	}

	return nil
}

// OnlyPatterns reports whether the words can narrow a selector.
func (a MachineArgs) OnlyPatterns() bool {
	return len(a.NamesOrPrefixes)+len(a.ExactNames) == 0 && !a.FromStdin
}

// checkStdinUnused returns an error if a flag reads standard input too.
func checkStdinUnused(c *command.Call) error {
	reads := func(f command.TypedFlag) bool { return f.Value == "-" || (f.Name == "i" && !f.HasValue) }
	if slices.ContainsFunc(c.TypedFlags(), reads) {
		return fault.Usagef("cannot read both the machine list and a flag's value from standard input")
	}
	return nil
}
