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

// Error codes for a machine that gets no order because its per-machine file (--each) is missing, or must not be sent to
// it yet.
const (
	CodeNoEntry  = "no_entry"
	CodeWithheld = "entry_withheld"
)

// CodeEntryAmbiguous is the error code for a machine whose labels match more than one per-machine file.
const CodeEntryAmbiguous = "entry_ambiguous"

// IsLabelEntryName reports whether a per-machine file is named after a label, in the form KEY=VALUE.
func IsLabelEntryName(name string) bool {
	key, value, found := strings.Cut(name, "=")
	return found && wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil
}

// IsEntryName reports whether a name is valid for a per-machine file: a machine's name or a label.
func IsEntryName(name string) bool { return wire.CheckName(name) == nil || IsLabelEntryName(name) }

// ChoosePerMachineFile returns the name of the per-machine file that a machine gets. A file named after the machine wins.
// Otherwise it picks the file named after one of the machine's labels, such as site=moor, and fails if several match.
// If none exists, it returns the machine's name.
func ChoosePerMachineFile(machine string, labels map[string]string, exists func(name string) bool) (string, error) {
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
	return "", fault.New(fault.Refused, CodeEntryAmbiguous,
		"no order was created because the machine matches several per-machine files: %s", strings.Join(matching, " and ")).
		WithSteps(remedy.Fix("remove one of these labels, or add a file named after the machine"))
}

// SimilarFileNameHint helps to explain why a machine has no per-machine file. If one of "names" differs from the machine's name
// only in case, '_' for '-', or an extension, it returns a suffix for the error, such as `, only "web_1.conf"`.
// Otherwise it returns "".
func SimilarFileNameHint(machine string, names []string) string {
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

// IsHiddenOrSystemFile reports whether a name in the --each directory should be ignored because a tool created it, such as .git or
// Thumbs.db.
func IsHiddenOrSystemFile(name string) bool {
	return strings.HasPrefix(name, ".") || slices.Contains(systemFiles, name)
}

// HaveSameFiles reports whether two archives of per-machine files have the same content. Like git, it compares only the
// owner's executable bit of each mode, because the other bits depend on the user's umask.
func HaveSameFiles(x, y []byte) bool {
	first, errFirst := readEntryArchive(x)
	second, errSecond := readEntryArchive(y)
	return errFirst == nil && errSecond == nil && slices.Equal(first, second)
}

type entryFile struct {
	path, linkTarget, content string
	tarType                   byte
	executable                bool
}

func readEntryArchive(archive []byte) (files []entryFile, _ error) {
	reader := tar.NewReader(bytes.NewReader(archive))
	contents := io.LimitReader(reader, wire.MaxPerMachineFileBytes) // a sparse file is longer than its archive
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
