package wire

import "strings"

// MaxPlugins is the most plugins of vendors that fleet puts on a machine, and that a machine reports.
const MaxPlugins = 16

// MachinePlugin is a vendor's probe or service manager in an artifact.
type MachinePlugin struct {
	Name    string `json:"name"`    // KIND-NAME, such as probe-acme
	Version string `json:"version"` // empty if it is not known
	SHA256  string `json:"sha256"`  // of the program
}

// String returns the name and the version.
func (p MachinePlugin) String() string { return strings.TrimSpace(p.Name + " " + p.Version) }

// Valid reports whether the name and the hash are well-formed.
func (p MachinePlugin) Valid() bool {
	return IsMachinePluginName(p.Name) && len(p.SHA256) == 64 && strings.Trim(p.SHA256, "0123456789abcdef") == ""
}

// IsMachinePluginName reports whether s has the form probe-NAME or service-NAME.
func IsMachinePluginName(s string) bool {
	kind, name, _ := strings.Cut(s, "-")
	plain := strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
	runsOnMachine := kind == "probe" || kind == "service"
	return runsOnMachine && name != "" && len(name) <= 32 && plain
}

// FormatPlugins returns the names and versions of the plugins, separated by commas.
func FormatPlugins(plugins []MachinePlugin) string {
	words := make([]string, len(plugins))
	for i, p := range plugins {
		words[i] = p.String()
	}
	return strings.Join(words, ", ")
}
