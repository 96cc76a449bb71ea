package teamdir

import (
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/protocol/teamlist"
)

// A plugin's pin is a part of the team's settings, so the invariants of this package cover it: only an administrator sets it
// (2), and a later change wins even if an earlier file is restored (3).
//
// An older fleet does not read the pins. It does treat every part of the settings alike, including those that it does not
// know. So it adopts a pin when it removes the pin's signer, and discards it after a theft.

// partPluginPrefix begins the name of a pin's part, as in "plugin probe-acme". A change that lists the part without a pin unpins
// the plugin.
const partPluginPrefix = "plugin "

// pinFileMark is in the name of each file that pins or unpins a plugin. See DirStamp.
const pinFileMark = "-plugins"

// PluginPin names the builds of a vendor's plugin that the team uses.
type PluginPin struct {
	Name    string `toml:"name" json:"name"` // KIND-NAME
	Version string `toml:"version" json:"version"`
	// Description is the plugin's description in JSON. This package does not parse it.
	Description      string            `toml:"description" json:"description"`
	SHA256ByPlatform map[string]string `toml:"builds" json:"builds"` // by GOOS/GOARCH
	// DowngradesFrom is the higher version that this pin has replaced, or "".
	DowngradesFrom string `toml:"downgrades_from,omitempty" json:"downgrades_from,omitempty"`
	// SealedArchive is the depot.ShelfArchive with the builds, encrypted for the team's key, in base64. It is empty if the team had
	// no depot.
	SealedArchive string `toml:"sealed,omitempty" json:"sealed,omitempty"`
	// Signer is the fingerprint of the key that signed the pin. ReadAndVerify sets it.
	Signer string `toml:"-" json:"signer"`
}

// PluginPins returns the team's pins, sorted by name. v can be nil.
func (v *View) PluginPins() []PluginPin {
	if !v.Mode().HasChain() {
		return nil
	}
	return v.Chain.PluginPins
}

// PluginPin returns the pin of the plugin with this KIND-NAME.
func (v *View) PluginPin(name string) (PluginPin, bool) { return findPin(v.PluginPins(), name) }

// describePin returns a line such as "plugin probe-acme: pin of 1.0.0" for a pin's part.
func (v *View) describePin(part string) string {
	if pin, isPinned := v.PluginPin(strings.TrimPrefix(part, partPluginPrefix)); isPinned {
		return part + ": pin of " + pin.Version
	}
	return part + ": removal of its pin"
}

func findPin(pins []PluginPin, name string) (PluginPin, bool) {
	i := slices.IndexFunc(pins, func(p PluginPin) bool { return p.Name == name })
	if i < 0 {
		return PluginPin{}, false
	}
	return pins[i], true
}

var (
	pluginNamePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(transport|service|probe)-[a-z0-9][a-z0-9-]{0,31}$`)
	})
	pluginBuildPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[a-z0-9]{1,16}/[a-z0-9]{1,16} [0-9a-f]{64}$`)
	})
)

const (
	maxPinBuilds = 32
	// maxPinBytes limits the texts of a pin, because every command reads the View. A description has at most 64 KiB.
	maxPinBytes = 128 << 10
)

var errInvalidPin = errors.New("a plugin's pin is invalid")

func (p *PluginPin) check() error {
	size := len(p.Version) + len(p.Description) + len(p.DowngradesFrom) + len(p.SealedArchive)
	builds := len(p.SHA256ByPlatform)
	if p.Version == "" || size > maxPinBytes || builds == 0 || builds > maxPinBuilds {
		return errInvalidPin
	}

	for platform, digest := range p.SHA256ByPlatform {
		if !pluginBuildPattern().MatchString(platform + " " + digest) {
			return errInvalidPin
		}
	}
	return nil
}

// pluginNames returns the plugins that the change pins or unpins. s can be nil.
func (s *settingsChange) pluginNames() (names []string) {
	if s == nil {
		return nil
	}
	for _, part := range s.ChangedParts {
		if name, isPlugin := strings.CutPrefix(part, partPluginPrefix); isPlugin {
			names = append(names, name)
		}
	}
	return names
}

func (s *settingsChange) checkPins() error {
	for _, name := range s.pluginNames() {
		if !pluginNamePattern().MatchString(name) {
			return errInvalidPin
		}
	}
	for _, pin := range s.PluginPins {
		if err := pin.check(); err != nil {
			return err
		}
	}
	return nil
}

// pinsInForce returns the pins that the latest changes have set, sorted by name.
func (c *AcceptedChain) pinsInForce() (pins []PluginPin) {
	for part, latest := range c.latestChangeByPart {
		name, isPlugin := strings.CutPrefix(part.partName, partPluginPrefix)
		if !isPlugin || part.subject != "" { // any member can name a part of a machine
			continue
		}
		if pin, isPinned := findPin(latest.Value.Settings.PluginPins, name); isPinned {
			pin.Signer = latest.Signer
			pins = append(pins, pin)
		}
	}

	slices.SortFunc(pins, func(a, b PluginPin) int { return strings.Compare(a.Name, b.Name) })
	return pins
}

// pluginsChangedBy returns the sorted names of the plugins that any of the files pins or unpins.
func pluginsChangedBy(files []teamlist.SignedFile) []string {
	names := map[string]bool{}
	for _, f := range files {
		var c change
		if decodeTOML(f.SignedText(), &c) != nil || c.Settings == nil || c.Settings.checkPins() != nil { // it never took effect
			continue
		}
		for _, name := range c.Settings.pluginNames() {
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// PinPlugins sets the pins of some plugins with one signature. The writer's key must be an administrator's.
func (w Writer) PinPlugins(pins []PluginPin) error {
	s := &settingsChange{PluginPins: pins}
	for _, pin := range pins {
		s.ChangedParts = append(s.ChangedParts, partPluginPrefix+pin.Name)
	}
	return w.writeChange(change{Header: w.nextHeader(), Settings: s})
}

// UnpinPlugin removes a plugin's pin. The writer's key must be an administrator's.
func (w Writer) UnpinPlugin(name string) error {
	s := &settingsChange{ChangedParts: []string{partPluginPrefix + name}}
	return w.writeChange(change{Header: w.nextHeader(), Settings: s})
}
