// Package artifact builds, signs and verifies artifacts. An artifact contains everything that
// fleet installs on a machine, or on a server: see Kind. An artifact has three files for each
// GOOS and GOARCH: an archive, a manifest with the hash of every file in the archive, and a
// signature over the manifest.
//
// A machine runs only what was signed:
//
//  1. The signature covers the exact bytes of the manifest. The installer verifies the
//     signature on the workstation.
//  2. The manifest contains the hash of every file. The machine hashes the files after
//     the upload, and the installer compares the hashes.
//  3. Only then does the installer rename the uploaded directory to its final name, which
//     is the hash of the manifest.
//
// If any byte differs, the directory either gets a different name or is never renamed.
//
// The package knows nothing about SSH connections or planes.
package artifact

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Manifest describes one artifact. The signature covers its encoded bytes.
type Manifest struct {
	Schema  string      `json:"schema"`  // wire.SchemaArtifact
	Version string      `json:"version"` // the agent's version
	OS      string      `json:"os"`      // as in GOOS
	Arch    string      `json:"arch"`    // as in GOARCH
	Archive ArchiveInfo `json:"archive"`
	Files   []File      `json:"files"` // sorted by path
}

// ArchiveInfo describes the tar.gz file.
type ArchiveInfo struct {
	SHA256 string `json:"sha256"` // the archive's SHA-256, in hex
	Size   int64  `json:"size"`   // bytes
}

// File is one file in the version directory: a regular file with its hash, or a symbolic link to another file
// in the directory.
type File struct {
	Path       string `json:"path"`             // a name without directories
	Mode       uint32 `json:"mode,omitempty"`   // permission bits
	Size       int64  `json:"size,omitempty"`   // bytes
	SHA256     string `json:"sha256,omitempty"` // the file's SHA-256, in hex; absent for a symbolic link
	LinkTarget string `json:"link,omitempty"`   // the target of a symbolic link; links have no Mode, Size or SHA256
}

// Names of the files in an artifact.
const (
	Agent   = "agentd"
	Shim    = "agentd-shim"
	Probes  = "agentd-probes" // a link to Plugins
	Plugins = "fleet-plugins" // the multi-call binary for all first-party plugins, which are symlinks to it
	Lock    = "plugins.lock"
	Notices = "THIRD_PARTY_NOTICES" // the licenses of the libraries in the programs; optional
	// Planed and Depotd are the programs of a server artifact.
	Planed = "planed"
	Depotd = "depotd"
	// ManifestFile and SignatureFile are stored in the version directory too. A program on the
	// machine can therefore verify the files without the workstation.
	ManifestFile  = "manifest.json"
	SignatureFile = "manifest.json.sig"
)

// Kind says what an artifact installs. The required files of the kinds differ, so neither passes for the other.
type Kind int

// The kinds of artifact.
const (
	ForMachine Kind = iota // the agent
	ForServer              // the plane and the depot
)

const serverPrefix = "fleet-server-"

// KindOfFileName returns the kind that the name of an artifact's file announces.
func KindOfFileName(file string) Kind {
	if strings.HasPrefix(path.Base(file), serverPrefix) {
		return ForServer
	}
	return ForMachine
}

// RequiredPrograms returns the names of the programs that an artifact must contain.
func (k Kind) RequiredPrograms() []string {
	if k == ForServer {
		return []string{Depotd, Planed}
	}
	return []string{Agent, Shim, Plugins}
}

// BaseName returns the file name, without extension, shared by an artifact's archive, manifest and signature.
func (k Kind) BaseName(goos, goarch string) string {
	if k == ForServer {
		return serverPrefix + goos + "-" + goarch
	}
	return "fleet-agent-" + goos + "-" + goarch
}

// Limits on the files that this package reads. The sizes are in bytes.
const (
	maxManifest  = 256 << 10
	maxSignature = 16 << 10
	maxArchive   = 256 << 20
	maxFiles     = 256
)

// platforms are the GOOS/GOARCH pairs that fleet runs on.
var platforms = []string{"linux/amd64", "linux/arm64", "linux/arm", "darwin/amd64", "darwin/arm64"}

// SupportedPlatform reports whether fleet runs on the platform.
func SupportedPlatform(goos, goarch string) bool {
	return slices.Contains(platforms, goos+"/"+goarch)
}

// Architectures returns the GOARCH values that fleet supports on an operating system.
func Architectures(goos string) (found []string) {
	for _, p := range platforms {
		if goarch, ok := strings.CutPrefix(p, goos+"/"); ok {
			found = append(found, goarch)
		}
	}
	return found
}

// fileNamePattern matches a valid file name. It is compiled on first use to keep startup fast.
var fileNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`) })

// ParseManifest decodes and checks the manifest of an agent's artifact. In a valid manifest, no file name contains a directory, every
// link points to a file in the manifest, and the required programs exist.
func ParseManifest(b []byte) (*Manifest, error) { return ForMachine.parseManifest(b) }

func (k Kind) parseManifest(b []byte) (*Manifest, error) {
	bad := func(format string, args ...any) (*Manifest, error) {
		return nil, fmt.Errorf("malformed manifest: "+format, args...)
	}
	if len(b) > maxManifest {
		return bad("the manifest is %d bytes (limit %d)", len(b), maxManifest)
	}

	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	var m Manifest
	if err := dec.Decode(&m); err != nil {
		return bad("%v", err)
	}

	if _, err := dec.Token(); err != io.EOF {
		return bad("unexpected data after the JSON document")
	}

	switch {
	case m.Schema != wire.SchemaArtifact:
		return bad("unknown schema %q", m.Schema)
	case !SupportedPlatform(m.OS, m.Arch):
		return bad("unsupported platform %q", m.OS+"/"+m.Arch)
	case m.Version == "" || len(m.Version) > 128:
		return bad("invalid version %q", m.Version)
	case !isHash(m.Archive.SHA256) || m.Archive.Size <= 0 || m.Archive.Size > maxArchive:
		return bad("invalid archive size or hash")
	case len(m.Files) > maxFiles:
		return bad("the manifest lists %d files (limit %d)", len(m.Files), maxFiles)
	}

	seen := map[string]bool{}
	for i, f := range m.Files {
		switch {
		case !fileNamePattern().MatchString(f.Path) || f.Path == ManifestFile || f.Path == SignatureFile:
			return bad("invalid file name %q", f.Path)
		case i > 0 && m.Files[i-1].Path >= f.Path:
			return bad("the files are not sorted: %q is out of order", f.Path)
		case f.LinkTarget == "" && (!isHash(f.SHA256) || f.Size < 0 || f.Mode&^0o755 != 0):
			return bad("invalid hash, size or mode for file %q", f.Path)
		case f.LinkTarget != "" && (f.SHA256 != "" || f.Size != 0 || f.Mode != 0):
			return bad("the link %q must not have a hash, size or mode", f.Path)
		}
		seen[f.Path] = f.LinkTarget == ""
	}

	for _, f := range m.Files {
		if f.LinkTarget != "" && !seen[f.LinkTarget] {
			return bad("the target of the link %q is not a file in the manifest", f.Path)
		}
	}

	for _, name := range k.RequiredPrograms() {
		if !seen[name] {
			return bad("the file %s is missing", name)
		}
	}

	if _, there := seen[Probes]; !there && k == ForMachine {
		return bad("the link %s is missing", Probes)
	}

	return &m, nil
}

func isHash(s string) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == sha256.Size && s == strings.ToLower(s)
}

// Encode serializes the manifest. The artifact's signature covers exactly these bytes.
func (m *Manifest) Encode() ([]byte, error) {
	b, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, err
	}
	return append(b, '\n'), nil
}

// ID returns the content hash of an artifact, which is the name of its version directory.
func ID(manifest []byte) string {
	sum := sha256.Sum256(manifest)
	return hex.EncodeToString(sum[:])
}

// BaseName is Kind.BaseName for the agent's artifact.
func BaseName(goos, goarch string) string { return ForMachine.BaseName(goos, goarch) }

// ChecksumList returns the manifest's file hashes in the format that `sha256sum -c` reads.
func (m *Manifest) ChecksumList() string {
	var b strings.Builder
	for _, f := range m.Files {
		if f.LinkTarget == "" {
			fmt.Fprintf(&b, "%s  %s\n", f.SHA256, f.Path)
		}
	}
	return b.String()
}

// UnsupportedError returns the error for a platform that fleet does not run on.
func UnsupportedError(platform string) error {
	return fault.New(fault.Refused, "unsupported_platform",
		"unsupported platform %s: fleet runs on linux and darwin, amd64 and arm64, and on linux/arm", platform)
}

// VersionDir returns the directory in which the artifact with this ID is installed on a machine.
func VersionDir(dataDir, id string) string { return path.Join(dataDir, "versions", id) }
