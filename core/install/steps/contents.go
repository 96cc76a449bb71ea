package steps

import (
	"bytes"
	"context"
	"fmt"
	"path"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// StoredVersion is a version on a machine, as the machine's own files describe it. It is empty if there is no such version.
type StoredVersion struct {
	artifact.Contents
	ID       string // the name of its directory
	manifest []byte
}

// readVersionScript prints the real path, the manifest and the lock file of the version directory $1, one on each line. It
// replaces the line ends in the files with the byte 1, which valid JSON does not contain.
const readVersionScript = `
cd "$1" 2>/dev/null || exit 0
pwd -P
for f in manifest.json plugins.lock; do
  [ ! -f "$f" ] || [ ! -r "$f" ] || LC_ALL=C tr '\n' '\001' < "$f" || exit 1
  echo
done`

// ReadCurrentVersion reads the current version.
func (inst *Installation) ReadCurrentVersion(ctx context.Context) (StoredVersion, error) {
	return inst.ReadStoredVersion(ctx, path.Join(inst.Dirs.Data, agentpath.CurrentLink))
}

// ReadStoredVersion reads the version in a directory. Missing and damaged files are not errors, because an install repairs them.
func (inst *Installation) ReadStoredVersion(ctx context.Context, dir string) (StoredVersion, error) {
	out, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{dir}, Body: readVersionScript, MaxStdout: 2 * artifact.MaxLockSize})
	if err != nil {
		return StoredVersion{}, fmt.Errorf("cannot read the agent's version and plugins on the machine: %w", err)
	}
	lines := bytes.SplitN(out, []byte("\n"), 3)
	if len(lines) < 3 {
		return StoredVersion{}, nil
	}
	manifest := bytes.ReplaceAll(lines[1], []byte{1}, []byte("\n"))
	lock := bytes.ReplaceAll(lines[2], []byte{1}, []byte("\n"))
	return StoredVersion{Contents: artifact.ParseContents(manifest, lock), ID: path.Base(string(lines[0])), manifest: manifest}, nil
}

// IntactArtifact returns a stored version as an artifact without archive and signature, or nil if its files have changed.
// The signature was verified when the version was installed.
func (inst *Installation) IntactArtifact(ctx context.Context, s StoredVersion) (*artifact.Artifact, error) {
	m, err := artifact.ParseManifest(s.manifest)
	if err != nil || artifact.ID(s.manifest) != s.ID {
		return nil, nil
	}
	art := &artifact.Artifact{Manifest: m, ManifestBytes: s.manifest, ID: s.ID, VendorPlugins: s.Plugins}
	if intact, err := IsVersionIntact(ctx, inst.RemoteShell, inst.Dirs.Data, art); !intact {
		return nil, err
	}
	return art, nil
}

// describeArtifact returns an artifact's part of the result document.
func describeArtifact(art *artifact.Artifact) *wire.InstallArtifact {
	return &wire.InstallArtifact{Version: art.Manifest.Version, SHA256: art.ID, Plugins: art.VendorPlugins}
}
