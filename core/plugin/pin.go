package plugin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/plugins/sdk"
)

// A team's pins say which builds its machines get. The invariants (R40):
//
//   - A pin alone runs nothing. Its builds run only after InstallPinned has stored them, which the user must have asked for, or if
//     the user has installed the same bytes as a private plugin.
//   - No other build of a pinned probe or service manager goes to a machine.
//   - The builds in a team's directory count only while the team pins exactly them. They stop running once the pin changes.
//
// A pinned transport replaces the user's own copy instead, and keeps working until the user syncs the next one. A connection
// does not know its team, and a new pin must not keep anyone from reaching machines to remove a key.

// Pin identifies the builds of one plugin.
type Pin struct {
	Description      sdk.Description
	SHA256ByPlatform map[string]string // by GOOS/GOARCH
	// DowngradesFrom is the only version that the pin may downgrade on a machine, or "".
	DowngradesFrom string
}

// Name returns KIND-NAME.
func (p Pin) Name() string { return string(p.Description.Kind) + "-" + p.Description.Name }

// String returns the name and the version.
func (p Pin) String() string { return p.Name() + " " + p.Description.Version }

// Platforms returns the sorted GOOS/GOARCH of the builds.
func (p Pin) Platforms() []string { return slices.Sorted(maps.Keys(p.SHA256ByPlatform)) }

// GoesTo reports whether machines of a platform get the plugin.
func (p Pin) GoesTo(goos, goarch string) bool {
	hasBuild := p.SHA256ByPlatform[goos+"/"+goarch] != ""
	return !p.isTransport() && hasBuild && p.Description.ActsOn(goos, goarch)
}

func (p Pin) isTransport() bool { return p.Description.Kind == sdk.KindTransport }

// neededPlatforms returns the platforms whose builds this workstation can use.
func (p Pin) neededPlatforms() []string {
	return slices.DeleteFunc(p.Platforms(), func(platform string) bool {
		goesToMachines := !p.isTransport() && slices.Contains(supportedPlatforms(), platform)
		return platform != ownPlatform && !goesToMachines
	})
}

func (p Pin) lockEntry() lock.Entry {
	others := maps.Clone(p.SHA256ByPlatform)
	delete(others, ownPlatform)
	return lock.Entry{FileName: p.Description.FileName(), SHA256: p.SHA256ByPlatform[ownPlatform],
		Description: p.Description, OtherBuildsSHA256: others}
}

// Team holds a team's pins, and the directory for the builds that the user has agreed to.
type Team struct {
	Pins []Pin
	Dir  string
}

// UseTeam makes the catalog follow a team's pins. It is safe for concurrent use.
func (c *Catalog) UseTeam(team Team) { c.team.Store(&team) }

// pinsBeside returns the team's pins, except those with the name of a first-party plugin.
func (c *Catalog) pinsBeside(found []Candidate) []Pin {
	team := c.team.Load()
	if team == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(team.Pins), func(p Pin) bool { return hasBundled(found, p.Description.FileName()) })
}

func hasBundled(found []Candidate, file string) bool {
	return slices.ContainsFunc(found, func(f Candidate) bool { return f.IsBundled && f.fileName() == file })
}

func (c Candidate) fileName() string { return filepath.Base(c.Path) }

// syncedPath returns where InstallPinned stores a probe or service manager.
func (c *Catalog) syncedPath(p Pin) string {
	return filepath.Join(c.team.Load().Dir, p.Description.FileName())
}

// agreementSuffix names the file beside a synced plugin that records which pin the user agreed to. It is written last.
const agreementSuffix = ".json"

func (p Pin) agreement() []byte {
	text, _ := json.Marshal(p.lockEntry()) // cannot fail
	return text
}

func (c *Catalog) isSynced(p Pin) bool {
	want := p.agreement()
	stored, err := durable.ReadPrivate(c.syncedPath(p)+agreementSuffix, int64(len(want)))
	return err == nil && bytes.Equal(stored, want)
}

// withSyncedPlugins puts the team's builds for this workstation before the plugins in the search directories.
func (c *Catalog) withSyncedPlugins(found []Candidate, tried []SearchedPath) ([]Candidate, []SearchedPath) {
	for _, pin := range c.pinsBeside(found) {
		entry := pin.lockEntry()
		if entry.SHA256 == "" || !c.isSynced(pin) {
			continue
		}

		synced := Candidate{Kind: pin.Description.Kind, Name: pin.Description.Name, Path: c.syncedPath(pin)}
		synced = c.acceptOrRefuse(synced, lock.Lock{}, lock.Lock{}.With(entry))
		const why = "the team's pinned build has precedence"
		for i, f := range found {
			if f.fileName() == entry.FileName && f.State == StateTaken {
				found[i].State, found[i].StateReason = StateShadowed, why
			}
		}
		for i, t := range tried {
			if filepath.Base(t.Path) == entry.FileName && t.State == StateTaken {
				tried[i].State, tried[i].Why = StateShadowed, why
			}
		}

		found = slices.Insert(found, 0, synced)
		tried = slices.Insert(tried, 0, SearchedPath{Path: synced.Path, Source: "team", State: synced.State, Why: synced.StateReason})
	}
	return found, tried
}

// pinnedBuild returns a pin's build for one of its platforms. Its Path is empty unless the user has agreed to it.
func (c *Catalog) pinnedBuild(p Pin, found []Candidate, platform string) PlatformBuild {
	b := PlatformBuild{Pin: &p}
	b.LockEntry = lock.Entry{FileName: p.Description.FileName(), SHA256: p.SHA256ByPlatform[platform], Description: p.Description}
	if c.isSynced(p) {
		b.Path = buildPath(c.syncedPath(p), platform)
		return b
	}

	for _, f := range found {
		isActive := f.State == StateTaken && f.fileName() == b.LockEntry.FileName
		if isActive && buildSHA256(f.LockEntry, platform) == b.LockEntry.SHA256 {
			b.Path = buildPath(f.Path, platform)
		}
	}
	return b
}

// MissingPins returns the pins for which this workstation is missing an intact build that it could use.
func (c *Catalog) MissingPins() ([]Pin, error) {
	found, _, err := c.Discover()
	isComplete := func(p Pin) bool {
		for _, platform := range p.neededPlatforms() {
			if _, err := c.ReadVerifiedBuild(c.pinnedBuild(p, found, platform)); err != nil {
				return false
			}
		}
		return true
	}
	return slices.DeleteFunc(c.pinsBeside(found), isComplete), err
}

const (
	notSyncedFormat = "the team has pinned plugin %s, which this workstation does not have"
	syncHint        = "to fetch it and allow it to run: fleet plugin sync --yes"
)

// NotSyncedError returns the error of a command that needs the pin's builds.
func (p Pin) NotSyncedError() error {
	return fault.New(fault.Refused, CodeNotSynced, notSyncedFormat, p).WithHint(syncHint)
}

// Match returns the programs that a workstation needs for the pin, by platform. It fails unless the builds contain them all.
func (p Pin) Match(b Builds) (map[string][]byte, error) {
	bySHA256 := map[string][]byte{}
	for _, f := range b.files {
		bySHA256[sha256Hex(f.program)] = f.program
	}

	programs := map[string][]byte{}
	var missing []string
	for _, platform := range p.neededPlatforms() {
		if program, found := bySHA256[p.SHA256ByPlatform[platform]]; found {
			programs[platform] = program
		} else {
			missing = append(missing, platform)
		}
	}

	if len(missing) > 0 {
		return nil, fault.New(fault.Refused, CodePinned, "the team has pinned %s, and these files do not contain its build for %s",
			p, strings.Join(missing, ", "))
	}
	return programs, nil
}

// InstallPinned stores a pin's builds, which allows them to run. It runs nothing. The caller must have called UseTeam.
func (c *Catalog) InstallPinned(p Pin, b Builds) (PluginDoc, error) {
	programs, err := p.Match(b)
	if err != nil {
		return PluginDoc{}, err
	}

	installed := Candidate{Kind: p.Description.Kind, Name: p.Description.Name, State: StateTaken, LockEntry: p.lockEntry()}
	switch {
	case !p.isTransport():
		installed.Path = c.syncedPath(p)
		err = storeSynced(installed.Path, p, programs)
	case len(programs) > 0:
		installed.LockEntry.OtherBuildsSHA256 = nil
		installed.Path, err = c.storePrivate(installed.LockEntry, programs)
	}
	return installed.doc(), err
}

func storeSynced(path string, p Pin, programs map[string][]byte) error {
	err := durable.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = durable.Remove(path + agreementSuffix)
	}
	if err == nil {
		err = replaceBuilds(path, programs)
	}
	if err == nil {
		err = durable.WriteFile(path+agreementSuffix, p.agreement(), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot install the plugin: %w", err)
	}
	return nil
}

// RemoveUnpinned deletes the synced probes and service managers whose names the team no longer pins, and returns those names.
// The caller must have called UseTeam.
func (c *Catalog) RemoveUnpinned() (names []string, _ error) {
	team := c.team.Load()
	entries, err := os.ReadDir(team.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, e := range entries {
		file, _, _ := strings.Cut(e.Name(), ".")
		isPinned := slices.ContainsFunc(team.Pins, func(p Pin) bool { return p.Description.FileName() == file })
		if isPinned || !isPluginName(file) {
			continue
		}

		if err := durable.Remove(filepath.Join(team.Dir, e.Name())); err != nil {
			return nil, fmt.Errorf("cannot remove the plugin: %w", err)
		}
		names = append(names, strings.TrimPrefix(file, "fleet-"))
	}
	return slices.Compact(names), nil
}
