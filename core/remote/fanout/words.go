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

// fromInput is the argument that stands for the names on standard input.
const fromInput = "-"

// maxInput limits the list on standard input, in bytes.
const maxInput = 16 << 20

// IsSet reports whether an argument can stand for several machines.
func IsSet(word string) bool {
	return word == fromInput || (nameset.IsSet(word) && !strings.Contains(word, "="))
}

// NamesOne reports whether the arguments name one machine, nothing else selects machines, and the result is not a list.
func NamesOne(c *command.Call) bool {
	return len(c.Args) == 1 && !IsSet(c.Args[0]) && c.FirstGiven(Selectors()) == "" && !c.AlwaysLists()
}

// Words are MACHINE arguments, sorted by how they find machines.
type Words struct {
	Typed    []string // an ID, a name or a prefix
	Exact    []string // an ID or a name, from a range or a list; web-[1-2] must never mean web-10
	Patterns []string
	Input    bool // standard input has more words
}

// ParseWords expands the ranges and lists in the arguments. It does not read standard input.
func ParseWords(args []string) (Words, error) {
	var w Words
	for _, arg := range args {
		var err error
		switch {
		case arg == fromInput:
			w.Input = true
		case IsSet(arg):
			err = w.add(arg)
		default:
			err = lookup.CheckWord(arg)
			w.Typed = append(w.Typed, arg)
		}
		if err != nil {
			return w, err
		}
	}

	return w, nil
}

func (w *Words) add(set string) error {
	names, err := nameset.Expand(set)
	if err != nil {
		return fault.Usagef("cannot expand %q: %s", printable.Fit(printable.Line(set), 80), err)
	}

	for _, name := range names {
		if err := lookup.CheckWord(strings.NewReplacer("*", "x", "?", "x").Replace(name)); err != nil {
			return fault.Usagef("%q is not a machine ID, a name or a pattern: %s", printable.Line(name), wire.ErrName)
		}
		if nameset.IsPattern(name) {
			w.Patterns = append(w.Patterns, name)
		} else {
			w.Exact = append(w.Exact, name)
		}
	}

	if len(w.Exact)+len(w.Patterns) > nameset.MaxNames {
		return fault.Usagef("more than %d machines are named", nameset.MaxNames)
	}

	return nil
}

// ReadInput adds the words on standard input, if an argument asks for them. It skips comments, and the heading that
// fleet ls -o name and -o id print.
func (w *Words) ReadInput(c *command.Call) error {
	if !w.Input {
		return nil
	}

	saved, err := io.ReadAll(io.LimitReader(c.Input(), maxInput+1))
	if err != nil {
		return fault.Of(err)
	}
	if len(saved) > maxInput {
		return fault.Usagef("the list of machines is longer than %d bytes", maxInput)
	}

	lines := strings.Split(string(textfile.Decode(saved)), "\n")
	if heading := strings.TrimSpace(lines[0]); heading == "NAME" || heading == "ID" {
		lines = lines[1:]
	}

	for _, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		for _, word := range strings.Fields(line) {
			if err := w.add(word); err != nil {
				return err
			}
		}
	}

	return nil
}

// OnlyPatterns reports whether the words can narrow a selector.
func (w Words) OnlyPatterns() bool { return len(w.Typed)+len(w.Exact) == 0 && !w.Input }

// checkInputIsFree returns an error if a flag reads standard input too.
func checkInputIsFree(c *command.Call) error {
	reads := func(f command.TypedFlag) bool { return f.Value == "-" || (f.Name == "i" && !f.Valued) }
	if slices.ContainsFunc(c.Typed(), reads) {
		return fault.Usagef("cannot read both the machine list and a flag's value from standard input")
	}
	return nil
}
