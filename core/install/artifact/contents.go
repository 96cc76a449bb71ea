package artifact

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/printable"
)

// PluginPrefix and the name of a wire.MachinePlugin form the name of its file.
const PluginPrefix = "fleet-"

// MaxLockSize is the size limit for the file Lock, in bytes.
const MaxLockSize = 4 << 20

// Contents is what an update compares: the agent's version, and the plugins of vendors.
type Contents struct {
	AgentVersion string
	Plugins      []wire.MachinePlugin // sorted by name
}

// Contents returns the version and the plugins of the artifact.
func (a *Artifact) Contents() Contents { return Contents{a.Manifest.Version, a.VendorPlugins} }

// ContentsReportedByPlane returns the contents that the plane reports for a machine.
func ContentsReportedByPlane(agent wire.MachineAgent) Contents {
	c := Contents{AgentVersion: printable.Line(agent.Version)}
	for _, p := range agent.VendorPlugins {
		p.Version = printable.Line(p.Version)
		if p.Valid() {
			c.Plugins = append(c.Plugins, p)
		}
	}
	return c
}

// ReadContents returns the contents of an unpacked artifact, which are empty if dir has none. It verifies nothing.
func ReadContents(dir string) Contents {
	manifest, _ := ReadFileLimited(filepath.Join(dir, ManifestFile), maxManifest)
	lock, _ := ReadFileLimited(filepath.Join(dir, Lock), MaxLockSize)
	return ParseContents(manifest, lock)
}

// ParseContents reads an artifact's manifest and lock file. Each of them names the plugins, so a damaged file hides none.
func ParseContents(manifest, lock []byte) Contents {
	c := Contents{Plugins: vendorPluginsInLock(lock)}
	if m, err := ParseManifest(manifest); err == nil {
		locked := c
		c = Contents{AgentVersion: printable.Line(m.Version)}
		for _, f := range m.Files {
			name, isPlugin := strings.CutPrefix(f.Path, PluginPrefix)
			if isPlugin && f.LinkTarget == "" { // first-party plugins are links
				c.Plugins = append(c.Plugins, wire.MachinePlugin{Name: name, Version: locked.Plugin(name).Version, SHA256: f.SHA256})
			}
		}
	}

	c.Plugins = slices.DeleteFunc(c.Plugins, func(p wire.MachinePlugin) bool { return !p.Valid() })
	return c
}

// vendorPluginsInLock returns the vendors' plugins in a lock file. It does not use package lock, which would link gRPC into agentd.
func vendorPluginsInLock(lock []byte) (plugins []wire.MachinePlugin) {
	var file struct {
		Plugins []struct {
			File        string `json:"file"`
			SHA256      string `json:"sha256"`
			Description struct {
				Version string `json:"version"`
			} `json:"description"`
		} `json:"plugins"`
	}
	if len(lock) > MaxLockSize || json.Unmarshal(lock, &file) != nil || len(file.Plugins) > maxFiles {
		return nil
	}

	for _, e := range file.Plugins {
		name := strings.TrimPrefix(e.File, PluginPrefix)
		plugins = append(plugins, wire.MachinePlugin{Name: name, Version: printable.Line(e.Description.Version), SHA256: e.SHA256})
	}

	firstParty := Contents{Plugins: plugins}.Plugin("probe-host").SHA256 // all first-party plugins are one program
	return slices.DeleteFunc(plugins, func(p wire.MachinePlugin) bool { return p.SHA256 == firstParty })
}

// Plugin returns the plugin with this name, or the zero value.
func (c Contents) Plugin(name string) wire.MachinePlugin {
	for _, p := range c.Plugins {
		if p.Name == name {
			return p
		}
	}
	return wire.MachinePlugin{}
}

// HasPlugin reports whether there is a plugin with this name.
func (c Contents) HasPlugin(name string) bool { return c.Plugin(name).Name != "" }

// String returns a text such as "1.4.0 with probe-acme 1.0.0".
func (c Contents) String() string {
	if len(c.Plugins) == 0 {
		return c.AgentVersion
	}
	return c.AgentVersion + " with " + wire.FormatPlugins(c.Plugins)
}

// Changes lists the differences between c and next. Another build of the same version of a plugin is a difference too.
func (c Contents) Changes(next Contents) (changes []wire.FieldChange) {
	if c.AgentVersion != next.AgentVersion {
		changes = append(changes, wire.FieldChange{Field: "version", From: c.AgentVersion, To: next.AgentVersion})
	}

	var names []string
	for _, p := range slices.Concat(c.Plugins, next.Plugins) {
		names = append(names, p.Name)
	}

	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		from, to := c.Plugin(name), next.Plugin(name)
		if from.SHA256 != to.SHA256 {
			changes = append(changes, wire.FieldChange{Field: "plugin." + name, From: from.Version, To: to.Version})
		}
	}

	return changes
}

// DescribePluginChanges says how the plugins changed from c to next, or returns "". "manager" is the agent's service manager.
func (c Contents) DescribePluginChanges(next Contents, manager string) string {
	var changes []string
	for _, p := range c.Plugins {
		switch now := next.Plugin(p.Name); {
		case now.Name == "" && p.Name == "service-"+manager:
			changes = append(changes, "removed "+p.String()+", which manages the agent's service")
		case now.Name == "":
			changes = append(changes, "removed "+p.String())
		case now.SHA256 != p.SHA256:
			changes = append(changes, "replaced "+p.String()+" with "+now.String())
		}
	}
	for _, p := range next.Plugins {
		if !c.HasPlugin(p.Name) {
			changes = append(changes, "added "+p.String())
		}
	}
	return strings.Join(changes, "; ")
}

// IsNewerPluginVersion is like IsNewerVersion for the versions of a plugin, which can have any form. Other forms than
// MAJOR.MINOR.PATCH are compared as text in which numbers count by their value.
func IsNewerPluginVersion(a, b string) bool {
	if versionPattern().MatchString(a) && versionPattern().MatchString(b) {
		return IsNewerVersion(a, b)
	}
	return nameset.CompareNatural(strings.TrimPrefix(a, "v"), strings.TrimPrefix(b, "v")) > 0
}

// AllowedPluginLosses has the names of the plugins that a person allows an update to remove or to downgrade.
type AllowedPluginLosses struct {
	Remove []string
	// Downgrade can also hold the results of DowngradeFrom.
	Downgrade []string
}

// DowngradeFrom returns the element of AllowedPluginLosses.Downgrade that applies only to a machine with this version of a plugin.
func DowngradeFrom(name, version string) string { return name + "@" + version }

func (l AllowedPluginLosses) allowsDowngrade(installed wire.MachinePlugin) bool {
	return slices.Contains(l.Downgrade, installed.Name) || slices.Contains(l.Downgrade, DowngradeFrom(installed.Name, installed.Version))
}

// CheckNames rejects a malformed name.
func (l AllowedPluginLosses) CheckNames() error {
	names := slices.Clone(l.Remove)
	for _, allowed := range l.Downgrade {
		name, _, _ := strings.Cut(allowed, "@")
		names = append(names, name)
	}

	for _, name := range names {
		if !wire.IsMachinePluginName(name) {
			return fault.Usagef("%q is not a valid name for a machine plugin", name).WithHint("use probe-NAME or service-NAME, as shown by fleet show")
		}
	}
	return nil
}

// UpdateFlags returns the flags that pass the names to agentd update.
func (l AllowedPluginLosses) UpdateFlags() (args []string) {
	for _, name := range l.Remove {
		args = append(args, "--remove-plugin", name)
	}
	for _, name := range l.Downgrade {
		args = append(args, "--downgrade-plugin", name)
	}
	return args
}

// CodePluginKept is the code of an update that is refused because of a machine's plugin.
const CodePluginKept = "plugin_kept"

// CheckPluginsKept returns an error if a machine that goes from c to next loses a plugin, or gets an older version of a plugin,
// without permission (R4). Nothing permits the removal of `manager`, the service manager that runs the agent.
func (c Contents) CheckPluginsKept(next Contents, manager string, allowed AllowedPluginLosses) error {
	var losses []string
	var needed AllowedPluginLosses
	for _, p := range c.Plugins {
		to := next.Plugin(p.Name)
		switch {
		case to.Name == "" && p.Name == "service-"+manager:
			return fault.New(fault.Refused, CodePluginKept, "this would remove plugin %s, which manages the agent's service, from the machine", p).
				WithHint("install the plugin on your workstation, including a build for the machine (fleet help plugin install); " +
					"to change the service manager, run fleet install with --service-manager")
		case to.Name == "" && !slices.Contains(allowed.Remove, p.Name):
			losses = append(losses, fmt.Sprintf("this would remove plugin %s from the machine", p))
			needed.Remove = append(needed.Remove, p.Name)
		case to.Name != "" && IsNewerPluginVersion(p.Version, to.Version) && !allowed.allowsDowngrade(p):
			losses = append(losses, fmt.Sprintf("plugin %s would be downgraded to version %s", p, to.Version))
			needed.Downgrade = append(needed.Downgrade, p.Name)
		}
	}
	if losses == nil {
		return nil
	}

	// The hint has all flags, so that the next attempt is not refused for another plugin.
	install := "install the plugin on your workstation, including a build for the machine (fleet help plugin install)"
	if needed.Remove == nil {
		install = "install the newer plugin on your workstation"
	}
	return fault.New(fault.Refused, CodePluginKept, "%s", strings.Join(losses, "; ")).
		WithHint("%s, or update with %s", install, strings.Join(needed.UpdateFlags(), " "))
}
