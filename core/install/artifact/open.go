package artifact

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// Artifact holds a verified manifest and gives access to the archive that it describes.
type Artifact struct {
	Manifest      *Manifest
	ManifestBytes []byte // the signed bytes of the manifest
	Signature     []byte // armored SSHSIG; nil if the artifact only stands for a version that a machine has
	ID            string // the content hash
	SignedBy      string // fingerprint of the key that signed the manifest
	ArchivePath   string // the path of the archive; "" for an artifact that is unpacked or in memory
	// VendorPlugins has the plugins of vendors, sorted by name.
	VendorPlugins []wire.MachinePlugin

	kind            Kind
	archiveBytes    []byte        // the verified archive, if it is in memory
	localSigningKey ssh.PublicKey // the key, if this process has signed the artifact
}

// Find searches dirs in order and opens the first artifact for the platform. If there is none, the error lists
// the directories searched.
func Find(dirs []string, goos, goarch string, signers Signers) (*Artifact, error) {
	if !SupportedPlatform(goos, goarch) {
		return nil, UnsupportedError(goos + "/" + goarch)
	}

	for _, dir := range dirs {
		a, err := Open(filepath.Join(dir, BaseName(goos, goarch)+".json"), signers)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		return a, err
	}

	return nil, fault.New(fault.Failure, "no_artifact", "no artifact for %s/%s in %s", goos, goarch, strings.Join(dirs, ", ")).
		WithHint("go install builds no artifacts, and make demo only this platform's; run make install in fleet's source directory, or set FLEET_ARTIFACT_DIR to their directory")
}

// FindServer is like Find, for the programs of a server.
func FindServer(dirs []string, goos, goarch string, signers Signers) (*Artifact, error) {
	for _, dir := range dirs {
		a, err := ForServer.Open(filepath.Join(dir, ForServer.BaseName(goos, goarch)+".json"), signers)
		if !errors.Is(err, fs.ErrNotExist) {
			return a, err
		}
	}

	hint := "install the fleet-plane package on the host"
	if goos == "linux" && SupportedPlatform(goos, goarch) {
		hint = "in fleet's source tree, run make server-" + goos + "-" + goarch + "; or " + hint
	}

	return nil, fault.New(fault.NotFound, "not_installed",
		"cannot install planed and depotd: there is no server artifact for %s/%s in %s", goos, goarch, strings.Join(dirs, ", ")).
		WithHint("%s", hint)
}

// Open is Kind.Open for the agent's artifact.
func Open(manifest string, signers Signers) (*Artifact, error) {
	return ForMachine.Open(manifest, signers)
}

// Open reads a manifest, and verifies its signature and the hash of the archive in the
// same directory.
func (k Kind) Open(manifest string, signers Signers) (*Artifact, error) {
	a, err := k.openVerifiedManifest(manifest, signers)
	if err != nil {
		return nil, err
	}

	a.ArchivePath = strings.TrimSuffix(manifest, ".json") + ".tar.gz"
	f, err := os.Open(a.ArchivePath)
	if err != nil {
		// Use %v instead of %w: if Find saw fs.ErrNotExist, it would mistake a missing archive for a missing artifact.
		return nil, fmt.Errorf("cannot open artifact: %v", err)
	}
	defer f.Close()

	if err := a.checkArchive(manifest, f); err != nil {
		return nil, err
	}

	return a, a.loadVendorPlugins()
}

// OpenUnpacked is like Open, for an artifact that is already unpacked. The result has no archive.
// The caller must compare the unpacked files with the manifest.
func OpenUnpacked(manifest string, signers Signers) (*Artifact, error) {
	a, err := ForMachine.openVerifiedManifest(manifest, signers)
	if err != nil {
		return nil, err
	}
	a.VendorPlugins = ReadContents(filepath.Dir(manifest)).Plugins
	return a, nil
}

func (k Kind) openVerifiedManifest(manifest string, signers Signers) (*Artifact, error) {
	b, err := ReadFileLimited(manifest, maxManifest)
	if err != nil {
		return nil, fmt.Errorf("cannot open artifact: %w", err)
	}

	sig, err := ReadFileLimited(manifest+".sig", maxSignature)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, refusedError(manifest, "it is not signed")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open artifact: %w", err)
	}

	return k.verifyManifest(manifest, b, sig, signers)
}

// verifyManifest checks the signature of a manifest, and then parses the manifest. `path` is used only in error
// messages.
func (k Kind) verifyManifest(path string, manifest, signature []byte, signers Signers) (*Artifact, error) {
	by, err := signers.Verify(manifest, signature)
	if err != nil {
		return nil, refusedError(path, "%w", err)
	}
	m, err := k.parseManifest(manifest)
	if err != nil {
		return nil, refusedError(path, "%w", err)
	}
	return &Artifact{Manifest: m, ManifestBytes: manifest, Signature: signature, ID: ID(manifest), SignedBy: by, kind: k}, nil
}

// checkArchive verifies that an archive has the hash given in the manifest. `path` is used only in error messages.
func (a *Artifact) checkArchive(path string, archive io.Reader) error {
	h := sha256.New()
	n, err := io.Copy(h, io.LimitReader(archive, maxArchive+1))
	if err != nil {
		return fmt.Errorf("cannot read artifact: %w", err)
	}
	if n != a.Manifest.Archive.Size || hex.EncodeToString(h.Sum(nil)) != a.Manifest.Archive.SHA256 {
		return refusedError(path, "the archive does not match the signed manifest")
	}
	return nil
}

// ReadArchive returns the verified content of the archive.
func (a *Artifact) ReadArchive() ([]byte, error) {
	if a.archiveBytes != nil {
		return a.archiveBytes, nil
	}
	b, err := ReadFileLimited(a.ArchivePath, maxArchive)
	if err != nil {
		return nil, fmt.Errorf("cannot read the archive of version %s: %w", a.Manifest.Version, err)
	}
	return b, a.checkArchive(a.ArchivePath, bytes.NewReader(b)) // the file may have changed since Open
}

// OpenArchive returns the archive for an upload, after which the machine verifies it. The caller must call done().
func (a *Artifact) OpenArchive() (_ *io.SectionReader, done func(), _ error) {
	size := a.Manifest.Archive.Size
	if a.archiveBytes != nil {
		return io.NewSectionReader(bytes.NewReader(a.archiveBytes), 0, size), func() {}, nil
	}
	f, err := os.Open(a.ArchivePath)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot open artifact: %w", err)
	}
	return io.NewSectionReader(f, 0, size), func() { f.Close() }, nil
}

func refusedError(path, format string, args ...any) *fault.Error {
	return fault.New(fault.Refused, CodeRefused, "artifact refused: %s: "+format, append([]any{path}, args...)...)
}

// ReadFileLimited reads a file. It fails if the file is longer than `limit` bytes.
func ReadFileLimited(path string, limit int64) ([]byte, error) {
	f, err := textfile.OpenInterruptible(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s is longer than %d bytes", path, limit)
	}
	return b, err
}

// CodeRefused is the code of an artifact that is damaged, or that no trusted key has signed.
const CodeRefused = "artifact_refused"
