package enroll

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
)

// Bundle is an unpacked artifact in a directory, with its manifest and signature. The running
// program is part of such an artifact.
type Bundle struct {
	Dir           string
	ArtifactID    string
	SignedBy      string
	manifest      *artifact.Manifest
	manifestBytes []byte
	signature     []byte
}

const (
	maxManifest = 256 << 10
	maxSig      = 16 << 10
)

// OpenBundle verifies the signature of the manifest in dir (R3). The listed files are verified later, by
// Bundle.Install.
func OpenBundle(dir string, signers artifact.Signers) (*Bundle, error) {
	refuse := func(format string, args ...any) error {
		return fault.New(fault.Refused, "artifact_refused", "the artifact in %s is refused: "+format, append([]any{dir}, args...)...)
	}
	b := &Bundle{Dir: dir}

	var err error
	if b.manifestBytes, err = artifact.ReadFileLimited(filepath.Join(dir, artifact.ManifestFile), maxManifest); errors.Is(err, fs.ErrNotExist) {
		return nil, refuse("it has no %s", artifact.ManifestFile).(*fault.Error).
			WithHint("unpack fleet-agent-%s-%s.tar.gz into this directory, and copy the .json and .json.sig files that came with it into the same directory, as %s and %s",
				runtime.GOOS, runtime.GOARCH, artifact.ManifestFile, artifact.SignatureFile)
	} else if err != nil {
		return nil, fmt.Errorf("cannot read the artifact: %w", err)
	}

	if b.signature, err = artifact.ReadFileLimited(filepath.Join(dir, artifact.SignatureFile), maxSig); errors.Is(err, fs.ErrNotExist) {
		return nil, refuse("it is not signed: there is no %s", artifact.SignatureFile)
	} else if err != nil {
		return nil, fmt.Errorf("cannot read the artifact: %w", err)
	}

	if b.SignedBy, err = signers.Verify(b.manifestBytes, b.signature); err != nil {
		return nil, refuse("%w", err)
	}
	if b.manifest, err = artifact.ParseManifest(b.manifestBytes); err != nil {
		return nil, refuse("%w", err)
	}
	if b.manifest.OS != runtime.GOOS || b.manifest.Arch != runtime.GOARCH {
		return nil, refuse("it is for %s/%s, but this machine is %s/%s", b.manifest.OS, b.manifest.Arch, runtime.GOOS, runtime.GOARCH)
	}

	b.ArtifactID = artifact.ID(b.manifestBytes)
	return b, nil
}

// ArtifactSignersFile is the file in the data directory that lists the keys trusted to sign artifacts.
const ArtifactSignersFile = "artifact-signers"

// Version returns the version of the artifact.
func (b *Bundle) Version() string { return b.manifest.Version }

// CurrentVersion returns the version that the `current` symlink points to, or "" if it is not known.
func CurrentVersion(data string) string { return VersionIn(filepath.Join(data, agentpath.CurrentLink)) }

// VersionIn returns the version of the artifact that is unpacked in dir, or "" if it is not known.
func VersionIn(dir string) string {
	b, _ := artifact.ReadFileLimited(filepath.Join(dir, artifact.ManifestFile), maxManifest)
	m, err := artifact.ParseManifest(b)
	if err != nil {
		return ""
	}
	return m.Version
}

// IsCurrentSignedAndIntact reports whether the active version (the `current` symlink) is unmodified and signed by a
// trusted key.
func IsCurrentSignedAndIntact(data string) bool {
	signers, err := artifact.LoadSigners(filepath.Join(data, ArtifactSignersFile))
	if err != nil {
		return false
	}
	b, err := OpenBundle(filepath.Join(data, agentpath.CurrentLink), signers)
	return err == nil && b.verifyDir(b.Dir) == nil
}

// IsCurrentUnaltered reports whether the active version still matches the content hash under which it was installed.
func IsCurrentUnaltered(data string) bool {
	dir, err := filepath.EvalSymlinks(filepath.Join(data, agentpath.CurrentLink))
	if err != nil {
		return false
	}
	text, _ := artifact.ReadFileLimited(filepath.Join(dir, artifact.ManifestFile), maxManifest)
	b := &Bundle{ArtifactID: filepath.Base(dir)}
	b.manifest, err = artifact.ParseManifest(text)
	return err == nil && b.verifyDir(dir) == nil
}

// CopyToVersionDir copies the artifact to a version directory. It hashes the files while it writes them, so
// that the copy is exactly what was signed.
func (b *Bundle) CopyToVersionDir(data string) error {
	versions := filepath.Join(data, agentpath.VersionsDir)
	if err := os.MkdirAll(versions, 0o700); err != nil {
		return fmt.Errorf("cannot create the versions directory: %w", err)
	}
	if final := filepath.Join(versions, b.ArtifactID); b.verifyDir(final) != nil {
		return b.copyAtomically(versions, final)
	}
	return nil
}

// CopyForUpdate is CopyToVersionDir for a version that the machine is about to verify with the bundle's keys. The machine may
// have kept the same artifact with a colleague's signature, so it also stores the bundle's.
func (b *Bundle) CopyForUpdate(data string) error {
	if err := b.CopyToVersionDir(data); err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(artifact.VersionDir(data, b.ArtifactID), artifact.SignatureFile), b.signature, 0o644)
}

// Install stores the artifact and the signers. It points the `current` symlink at the artifact, unless the
// symlink already leads to an intact version signed by one of these signers.
func (b *Bundle) Install(data string, signers artifact.Signers) error {
	if err := b.CopyToVersionDir(data); err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(data, ArtifactSignersFile), signers.Format(), 0o600); err != nil {
		return err
	}
	return b.setCurrentUnlessIntact(data, signers)
}

// verifyDir returns an error if a directory does not match the manifest.
func (b *Bundle) verifyDir(dir string) error {
	for _, f := range b.manifest.Files {
		path := filepath.Join(dir, f.Path)
		if f.LinkTarget != "" {
			if to, err := os.Readlink(path); err != nil || to != f.LinkTarget {
				return fmt.Errorf("the symbolic link %s does not match the signed manifest", f.Path)
			}
			continue
		}

		st, err := os.Lstat(path)
		if err != nil || !st.Mode().IsRegular() || st.Mode().Perm()&0o022 != 0 {
			return fmt.Errorf("%s is missing, not a regular file, or writable by other accounts", f.Path)
		}

		in, err := os.Open(path)
		if err != nil {
			return err
		}

		err = copyAndVerify(io.Discard, in, f)
		in.Close()
		if err != nil {
			return err
		}
	}

	have, err := artifact.ReadFileLimited(filepath.Join(dir, artifact.ManifestFile), maxManifest)
	if err == nil && artifact.ID(have) != b.ArtifactID {
		err = errors.New("the directory contains a different manifest")
	}

	return err
}

// copyAndVerify copies a file and compares its size and hash with the manifest.
func copyAndVerify(w io.Writer, r io.Reader, f artifact.File) error {
	h := sha256.New()
	n, err := io.Copy(io.MultiWriter(w, h), io.LimitReader(r, f.Size+1))
	if err != nil {
		return fmt.Errorf("cannot copy %s: %w", f.Path, err)
	}
	if n != f.Size || hex.EncodeToString(h.Sum(nil)) != f.SHA256 {
		return fault.New(fault.Refused, "artifact_altered", "the content of %s does not match the signed manifest", f.Path)
	}
	return nil
}

func (b *Bundle) copyAtomically(versions, final string) (err error) {
	var nonce [6]byte
	rand.Read(nonce[:])
	tmp := filepath.Join(versions, ".unpack-"+hex.EncodeToString(nonce[:]))
	if err := os.Mkdir(tmp, 0o700); err != nil {
		return fmt.Errorf("cannot create a version directory: %w", err)
	}
	defer rmtree.Remove(tmp)

	for _, f := range b.manifest.Files {
		if f.LinkTarget != "" {
			err = os.Symlink(f.LinkTarget, filepath.Join(tmp, f.Path))
		} else {
			err = b.copyFile(tmp, f)
		}
		if err != nil {
			return err
		}
	}

	for name, content := range map[string][]byte{artifact.SignatureFile: b.signature, artifact.ManifestFile: b.manifestBytes} {
		if err := durable.WriteFile(filepath.Join(tmp, name), content, 0o644); err != nil {
			return err
		}
	}

	if err := durable.SyncDir(tmp); err != nil {
		return err
	}

	if _, err := os.Lstat(final); err == nil { // the version exists, but its files were altered
		aside := tmp + ".old"
		if err := os.Rename(final, aside); err != nil {
			return fmt.Errorf("cannot replace the altered installed version: %w", err)
		}
		defer rmtree.Remove(aside)
	}

	if err := os.Rename(tmp, final); err != nil {
		return fmt.Errorf("cannot rename the new version's directory: %w", err)
	}

	return durable.SyncDir(versions)
}

func (b *Bundle) copyFile(dir string, f artifact.File) error {
	in, err := os.Open(filepath.Join(b.Dir, f.Path))
	if err != nil {
		return fmt.Errorf("cannot read the artifact: %w", err)
	}
	defer in.Close()
	out, err := os.OpenFile(filepath.Join(dir, f.Path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, fs.FileMode(f.Mode))
	if err != nil {
		return fmt.Errorf("cannot write the version: %w", err)
	}
	err = errors.Join(copyAndVerify(out, in, f), out.Chmod(fs.FileMode(f.Mode)), out.Sync(), out.Close())
	return err
}

// setCurrentUnlessIntact atomically points the `current` symlink at this bundle's version. If `current` already names another
// version whose signature and files are correct, setCurrentUnlessIntact changes nothing. Only an update may replace such a
// version, because it tests the new one first (R4).
func (b *Bundle) setCurrentUnlessIntact(data string, signers artifact.Signers) error {
	current, own := filepath.Join(data, agentpath.CurrentLink), filepath.Join(agentpath.VersionsDir, b.ArtifactID)
	if to, err := os.Readlink(current); err == nil {
		if to == own {
			return nil
		}
		dir := filepath.Join(data, to)
		if other, err := OpenBundle(dir, signers); err == nil && other.verifyDir(dir) == nil {
			return nil
		}
	}

	tmp := current + ".fleet-tmp"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.Symlink(own, tmp); err != nil {
		return fmt.Errorf("cannot set the current version: %w", err)
	}
	if err := os.Rename(tmp, current); err != nil {
		return fmt.Errorf("cannot set the current version: %w", err)
	}

	return durable.SyncDir(data)
}

// EnsureInstallationID reads the installation ID, or creates it if it is missing. The file is created atomically, and
// an ID is never overwritten. The caller holds the install lock.
func EnsureInstallationID(data string) (secret.Text, error) {
	path := filepath.Join(data, agentpath.InstallationFile)
	if st, err := os.Lstat(path); err == nil && st.Size() == 0 { // as after a power cut
		if err := os.Remove(path); err != nil {
			return secret.Text{}, fmt.Errorf("cannot replace the empty installation ID: %w", err)
		}
	}

	b, err := durable.ReadPrivate(path, 4096)
	if errors.Is(err, fs.ErrNotExist) {
		var id [16]byte
		rand.Read(id[:])
		if err := durable.WriteNewFile(path, []byte(hex.EncodeToString(id[:])+"\n"), 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
			return secret.Text{}, fmt.Errorf("cannot write the installation ID: %w", err)
		}
		b, err = durable.ReadPrivate(path, 4096)
	}
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the installation ID: %w", err)
	}

	t := secret.FromString(string(b))
	if raw, err := hex.DecodeString(t.Reveal()); err != nil || len(raw) != 16 {
		return secret.Text{}, fault.New(fault.Refused, "installation_torn", "%s does not contain an installation ID", path).
			WithHint("the file was altered; delete the machine with fleet delete, remove the file, and enroll again")
	}

	return t, nil
}
