package file

import (
	"cmp"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/exclude"
	"fleet.example/fleet/core/workstation/lookup"
)

// copyArg is a SRC or DST argument of fleet cp.
type copyArg struct {
	raw     string // the argument as the user typed it
	machine string // "" for a local path
	path    string
}

// selectedMachine is a placeholder in copyArg.machine that stands for each machine matched by a selector. It
// cannot collide with a real machine name.
const selectedMachine = "*"

// parseCopyArg distinguishes MACHINE:PATH from a local path, as scp does.
func parseCopyArg(word string) copyArg {
	colon := strings.IndexByte(word, ':')
	slash := strings.IndexByte(word, '/')
	isColonInPath := slash >= 0 && slash < colon
	if colon <= 0 || isColonInPath {
		return copyArg{raw: word, path: word}
	}
	return copyArg{raw: word, machine: word[:colon], path: word[colon+1:]}
}

// MachineOfPath returns the machine of an argument MACHINE:PATH, and "" for a local path.
func MachineOfPath(word string) string { return parseCopyArg(word).machine }

func (a copyArg) isLocal() bool { return a.machine == "" }

// base returns the last element of the path, or "." if only the directory's contents are to be copied. The
// result depends only on the command line, so a machine cannot influence it.
func (a copyArg) base() string {
	trimmed := strings.TrimRight(a.path, "/")
	last := path.Base(trimmed) // "." for an empty path
	isHome := !a.isLocal() && trimmed == "~"
	if last == ".." || isHome {
		return "."
	}
	return last
}

// excludeSources describes SRC… as the patterns of --exclude see them.
func excludeSources(words []string) (sources []exclude.Source) {
	for _, word := range words {
		arg := parseCopyArg(word)
		name := arg.base()
		endsInDot := arg.path != "" && path.Base(arg.path) == "."
		if name == exclude.Contents && !endsInDot {
			name = exclude.NoName
		}

		whole := ""
		if arg.isLocal() {
			whole, _ = filepath.Abs(arg.path) // without it, only the typed path counts
		}
		sources = append(sources, exclude.Copied(name, arg.path, whole))
	}
	return sources
}

// parseCopyArgs parses and checks SRC… and DST. It does not contact any machine.
func parseCopyArgs(args []string, bySelector, recursive bool) (sources []copyArg, dst copyArg, err error) {
	sourceArgs := args[:len(args)-1]
	dst = parseCopyArg(args[len(args)-1])
	if bySelector {
		if dst, err = parseSelectorDestination(dst); err != nil {
			return nil, dst, err
		}
	}

	byName := map[string]string{}
	for _, word := range sourceArgs {
		src := parseCopyArg(word)
		if err := checkCopyArgs(src, dst, recursive); err != nil {
			return nil, dst, err
		}
		name := src.base()
		if other, taken := byName[name]; taken && name != "." {
			return nil, dst, fault.Usagef("%q and %q would have the same name in %q", other, word, dst.raw)
		}
		byName[name] = word
		sources = append(sources, src)
	}

	return sources, dst, nil
}

// rejectSelectorSources returns an error if a source has the form :PATH, although a selector chooses only destinations.
func rejectSelectorSources(c *command.Call) error {
	last := len(c.Args) - 1
	sources := slices.DeleteFunc(slices.Clone(c.Args[:last]), func(word string) bool { return !strings.HasPrefix(word, ":") })
	if len(sources) == 0 {
		return nil
	}

	hint := "name one machine as the source: " + command.Quote("MACHINE"+sources[0])
	if dst := c.Args[last]; parseCopyArg(dst).isLocal() && !strings.HasPrefix(dst, ":") {
		hint = "to save each machine's files in its own subdirectory, run: " + runFetchCommandLine(c, sources, dst) + "\nor " + hint
	}
	return fault.Usagef("cannot copy from %q: a selector can choose only destination machines", sources[0]).WithHint("%s", hint)
}

// runFetchCommandLine returns the fleet run command that downloads the sources from the selected machines.
func runFetchCommandLine(c *command.Call, sources []string, dir string) string {
	changes := []command.RerunChange{
		fanout.AsFleetRun(),
		command.WithArgs("without SRC and DST", nil),
		command.WithoutFlags(command.Flags{inPlaceFlag(new(bool)), recursiveFlag(new(bool)), preserveFlag(new(bool))}.Names()...),
	}
	for _, word := range sources {
		changes = append(changes, command.WithExtraFlagValue("fetch", cmp.Or(word[1:], ".")))
	}
	return c.RerunCommand(append(changes, command.WithFlagValue("to", dir))...)
}

// parseSelectorDestination checks that DST has the form :PATH. It returns DST as a path on selectedMachine.
func parseSelectorDestination(dst copyArg) (copyArg, error) {
	path, ok := strings.CutPrefix(dst.raw, ":")
	if !ok {
		return dst, fault.Usagef("with a selector, DST must be :PATH, not %q", dst.raw).
			WithHint("to copy to this path on each selected machine, use %s", command.Quote(":"+dst.path))
	}

	return copyArg{raw: dst.raw, machine: selectedMachine, path: path}, nil
}

// checkCopyArgs checks the arguments and the local files before fleet connects to a machine.
func checkCopyArgs(src, dst copyArg, recursive bool) error {
	if src.isLocal() && dst.isLocal() {
		return fault.Usagef("neither %q nor %q is on a machine", src.raw, dst.raw).WithHint("write MACHINE:PATH for a file on a machine")
	}
	if err := cmp.Or(src.checkSyntax(), dst.checkSyntax()); err != nil {
		return err
	}

	switch {
	case src.isLocal():
		source, err := filecopy.OpenSource(filecopy.LocalFS{}, src.path, recursive)
		if err != nil {
			return withLocalExitStatus(err)
		}
		source.Close()
	case dst.isLocal():
		destination, err := filecopy.OpenDestination(filecopy.LocalFS{}, dst.path, src.base(), "")
		if err != nil {
			return withLocalExitStatus(err)
		}
		destination.Close()
	}

	return nil
}

func (a copyArg) checkSyntax() error {
	switch {
	case a.isLocal() && a.path == "":
		return fault.Usagef("a path is empty")
	case a.isLocal(), strings.HasPrefix(a.raw, ":"):
		return nil
	}
	return lookup.CheckNameOrID(a.machine)
}

// withLocalExitStatus gives an error about a local file the general exit code 1. Exit code 5 (not found) is reserved
// for things that are missing at the plane or on a machine.
func withLocalExitStatus(err error) error {
	final := permanentErrorOrNil(err)
	if final == nil {
		return err
	}
	if f := fault.Of(final); f.ExitStatus == fault.NotFound {
		f.ExitStatus = fault.Failure
		return f
	}
	return final
}
