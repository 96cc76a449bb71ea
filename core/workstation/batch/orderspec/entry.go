package orderspec

import (
	"fmt"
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
	return "", fault.New(fault.Refused, CodeEntryAmbiguous, "no order, because the machine matches the entries %s", strings.Join(matching, " and ")).
		WithSteps(remedy.Fix("remove one of these labels, or add an entry with the machine's name"))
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
