package orderspec

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// Codes of the errors for a machine that gets no order because of --each.
const (
	CodeNoEntry  = "no_entry"
	CodeWithheld = "entry_withheld"
)

// CodeEntryAmbiguous is the code of the error for a machine that matches the entries of two labels.
const CodeEntryAmbiguous = "entry_ambiguous"

// IsLabelEntry reports whether the name of an entry has the form KEY=VALUE.
func IsLabelEntry(name string) bool {
	key, value, found := strings.Cut(name, "=")
	return found && wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil
}

// IsEntryName reports whether a name can stand for a machine or a label.
func IsEntryName(name string) bool { return wire.CheckName(name) == nil || IsLabelEntry(name) }

// ChooseEntry returns the name of a machine's entry: its own name if that exists, or else its one label that exists. If
// nothing exists, it returns the machine's name.
func ChooseEntry(machine string, labels map[string]string, exists func(name string) bool) (string, error) {
	if exists(machine) {
		return machine, nil
	}
	var matching []string
	for key, value := range labels {
		if name := key + "=" + value; exists(name) {
			matching = append(matching, name)
		}
	}
	switch len(matching) {
	case 0:
		return machine, nil
	case 1:
		return matching[0], nil
	}
	slices.Sort(matching)
	return "", fault.New(fault.Refused, CodeEntryAmbiguous, "no order was created because the machine matches several per-machine files: %s", strings.Join(matching, " and ")).
		WithSteps(remedy.Fix("remove one of these labels, or add a file named after the machine"))
}

// NearMiss completes the error for a machine without an entry, if a name differs only in letter case, in '_' for '-', or
// by an extension. Otherwise it returns "".
func NearMiss(machine string, names []string) string {
	plain := func(name string) string {
		return strings.ToLower(strings.ReplaceAll(strings.TrimSpace(name), "_", "-")) + "."
	}
	for _, name := range names {
		if strings.HasPrefix(plain(name), plain(machine)) {
			return fmt.Sprintf(", only %q", name)
		}
	}
	return ""
}

// systemFiles are those that file managers leave in any directory.
var systemFiles = []string{".DS_Store", "Thumbs.db", "desktop.ini"}

// IsStray reports whether a name in the directory of --each comes from a program, as .git does.
func IsStray(name string) bool {
	return strings.HasPrefix(name, ".") || slices.Contains(systemFiles, name)
}

// SameEntry reports whether two archives of entries have the same content. Of a mode it compares only the owner's
// executable bit, as git does, because the rest comes from a person's umask.
func SameEntry(x, y []byte) bool {
	first, errFirst := entryFiles(x)
	second, errSecond := entryFiles(y)
	return errFirst == nil && errSecond == nil && slices.Equal(first, second)
}

type entryFile struct {
	path, link, content string
	kind                byte
	executable          bool
}

func entryFiles(archive []byte) (files []entryFile, _ error) {
	reader := tar.NewReader(bytes.NewReader(archive))
	contents := io.LimitReader(reader, wire.MaxOrderEach) // a sparse file is longer than its archive
	for {
		header, err := reader.Next()
		if err == io.EOF {
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		content, err := io.ReadAll(contents)
		if err != nil {
			return nil, err
		}
		_, below, _ := strings.Cut(header.Name, "/")
		if !slices.Contains(systemFiles, path.Base(below)) {
			files = append(files, entryFile{below, header.Linkname, string(content), header.Typeflag, header.Mode&0o100 != 0})
		}
	}
}
