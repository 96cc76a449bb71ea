package plugin

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/plugins/sdk"
)

// A plugin has one build for this computer, and can have builds for the platforms of machines. Those are stored beside it,
// as fleet-KIND-NAME.OS-ARCH, and never run here.

// ownPlatform is the platform of this computer.
const ownPlatform = runtime.GOOS + "/" + runtime.GOARCH

// buildPath returns the file of a plugin's build for a platform.
func buildPath(plugin, platform string) string {
	if platform == ownPlatform {
		return plugin
	}
	return plugin + "." + strings.ReplaceAll(platform, "/", "-")
}

func buildSHA256(e lock.Entry, platform string) string {
	if platform == ownPlatform {
		return e.SHA256
	}
	return e.OtherBuildsSHA256[platform]
}

// PlatformBuild is a vendor's probe or service manager for one platform.
type PlatformBuild struct {
	Path      string     // empty for a pinned build that this workstation is missing
	LockEntry lock.Entry // for the lock file of an artifact
	Pin       *Pin       // nil unless the team has pinned the build
}

// AsMachinePlugin describes the build as a machine reports it.
func (b PlatformBuild) AsMachinePlugin() wire.MachinePlugin {
	d := b.LockEntry.Description
	return wire.MachinePlugin{Name: string(d.Kind) + "-" + d.Name, Version: d.Version, SHA256: b.LockEntry.SHA256}
}

// VendorBuildsFor returns the team's and the user's plugins for machines of a platform. leftOut has one sentence for each plugin
// or newer version that is meant for these machines and does not go there.
func (c *Catalog) VendorBuildsFor(goos, goarch string) (builds []PlatformBuild, leftOut []string, err error) {
	found, _, err := c.Discover()
	if err != nil {
		return nil, nil, err
	}

	platform := goos + "/" + goarch
	isPinned := map[string]bool{}
	for _, pin := range c.pinsBeside(found) {
		isPinned[pin.Description.FileName()] = true
		if pin.GoesTo(goos, goarch) {
			builds = append(builds, c.pinnedBuild(pin, found, platform))
		} else if !pin.isTransport() && pin.Description.ActsOn(goos, goarch) {
			leftOut = append(leftOut, fmt.Sprintf("the team has pinned no build of %s for machines with %s", pin, platform))
		}
	}

	for _, f := range found {
		e := f.LockEntry
		isActiveFile := e.FileName != "" && f.State != StateShadowed && !isPinned[e.FileName]
		isVendorBuild := !f.IsBundled && f.Kind != sdk.KindTransport
		if !isVendorBuild || !isActiveFile || !e.Description.ActsOn(goos, goarch) {
			continue
		}

		if newer := newerShadowed(found, f); newer != nil {
			leftOut = append(leftOut, fmt.Sprintf("%s (version %s) shadows the newer version %s in %s; to use the newer one, run: fleet plugin rm %s-%s",
				f.Path, e.Description.Version, newer.LockEntry.Description.Version, filepath.Dir(newer.Path), f.Kind, f.Name))
		}

		b := PlatformBuild{Path: buildPath(f.Path, platform)}
		b.LockEntry = lock.Entry{FileName: e.FileName, SHA256: buildSHA256(e, platform), Description: e.Description}

		switch {
		case f.State == StateRefused:
			leftOut = append(leftOut, fmt.Sprintf("%s will not be installed on machines: %s", f.Path, f.StateReason))
		case b.LockEntry.SHA256 == "":
			leftOut = append(leftOut, fmt.Sprintf("machines with %s will not get %s, because this workstation has no build for them", platform, e.FileName))
		default:
			builds = append(builds, b)
		}
	}

	return builds, leftOut, nil
}

// newerShadowed returns a newer version of the plugin that f takes precedence over, or nil.
func newerShadowed(found []Candidate, f Candidate) *Candidate {
	for i, other := range found {
		hidden := other.State == StateShadowed && other.Kind == f.Kind && other.Name == f.Name
		if hidden && artifact.IsNewerPluginVersion(other.LockEntry.Description.Version, f.LockEntry.Description.Version) {
			return &found[i]
		}
	}
	return nil
}

// ReadVerifiedBuild returns the program, if it has the hash that was recorded when it was installed.
func (c *Catalog) ReadVerifiedBuild(b PlatformBuild) ([]byte, error) {
	hint := "install the plugin again with fleet plugin install"
	if b.Pin != nil {
		hint = "to fetch the plugin again, run: fleet plugin sync"
	}

	program, err := readPluginFile(b.Path)
	if err != nil {
		return nil, c.pluginError(CodeAltered, b.Path, b.LockEntry.Description.Version, "cannot be read: %s", errorTextWithoutPath(err)).WithHint("%s", hint)
	}
	if sha256Hex(program) != b.LockEntry.SHA256 {
		return nil, c.pluginError(CodeAltered, b.Path, b.LockEntry.Description.Version, "has changed since it was installed").WithHint("%s", hint)
	}
	return program, nil
}

func sha256Hex(program []byte) string { return fmt.Sprintf("%x", sha256.Sum256(program)) }

// buildPlatforms lists the platforms of an entry's builds.
func buildPlatforms(e lock.Entry) []string {
	var all []string
	if e.SHA256 != "" { // a pin needs no build for this computer
		all = append(all, ownPlatform)
	}
	for platform := range e.OtherBuildsSHA256 {
		all = append(all, platform)
	}
	slices.Sort(all)
	return all
}

// The platforms by e_machine of ELF, and by cputype of Mach-O.
var (
	elfPlatforms   = map[uint16]string{62: "linux/amd64", 183: "linux/arm64", 40: "linux/arm"}
	machOPlatforms = map[uint32]string{0x1000007: "darwin/amd64", 0x100000c: "darwin/arm64"}
)

// supportedPlatforms returns the platforms that machines can have.
func supportedPlatforms() []string {
	return slices.AppendSeq(slices.Collect(maps.Values(elfPlatforms)), maps.Values(machOPlatforms))
}

// platformOf reads the header of a program. It returns "" for a platform that fleet does not support, and for other files.
func platformOf(program []byte) string {
	switch {
	case len(program) < 20:
	case bytes.HasPrefix(program, []byte("\x7fELF")) && (program[7] == 0 || program[7] == 3): // the ABI is System V or Linux
		return elfPlatforms[binary.LittleEndian.Uint16(program[18:])]
	case bytes.HasPrefix(program, []byte("\xcf\xfa\xed\xfe")):
		return machOPlatforms[binary.LittleEndian.Uint32(program[4:])]
	}
	return ""
}

// buildFile is a file that a person installs.
type buildFile struct {
	path          string // for messages
	program       []byte
	isNamedByUser bool // it does not come from a directory or an archive
}

// byPlatform sorts the builds by their headers. A single file is the build for this computer, whatever its format is.
func (b Builds) byPlatform() (map[string]buildFile, error) {
	files := map[string]buildFile{}
	for _, f := range b.files {
		platform := platformOf(f.program)
		if len(b.files) == 1 {
			platform = ownPlatform
		}
		if platform == "" {
			return nil, fault.Usagef("%s is not a program for a platform that fleet supports", f.path)
		}

		if first, twice := files[platform]; twice {
			return nil, fault.Usagef("builds %s and %s both target platform %s", first.path, f.path, platform)
		}
		files[platform] = f
	}

	if _, found := files[ownPlatform]; !found {
		return nil, fault.Usagef("neither %s nor any of the other builds runs on this workstation", b.files[0].path).
			WithHint("add the build for %s; fleet runs it to read the plugin's description", ownPlatform)
	}
	return files, nil
}

// replaceBuilds stores a plugin's programs, by platform, and removes all former builds. Only this computer's is executable.
func replaceBuilds(plugin string, programs map[string][]byte) (err error) {
	foreign := slices.DeleteFunc(supportedPlatforms(), func(platform string) bool { return platform == ownPlatform })
	for _, platform := range append(foreign, ownPlatform) {
		path := buildPath(plugin, platform)
		switch program, given := programs[platform]; {
		case !given:
			err = durable.Remove(path)
		case platform == ownPlatform:
			err = durable.WriteFile(path, program, 0o755)
		default:
			err = durable.WriteFile(path, program, 0o644)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isListedForeignBuild reports whether the file is a build for another platform that the lock lists.
func isListedForeignBuild(l lock.Lock, file string) bool {
	plugin, platform, _ := strings.Cut(file, ".")
	e, _ := l.Get(plugin)
	return e.OtherBuildsSHA256[strings.Replace(platform, "-", "/", 1)] != ""
}
