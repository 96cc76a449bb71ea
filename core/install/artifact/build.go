package artifact

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"time"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Build packs programs into an artifact. The same input always gives the same bytes.
type Build struct {
	Kind     Kind
	OS, Arch string
	Version  string
	Files    map[string][]byte // name → content
	Symlinks map[string]string // name of a symbolic link → name of a file
	OutDir   string            // output directory for the archive, manifest and signature
}

// epoch is the modification time of every file in the archive. A fixed time makes builds reproducible.
var epoch = time.Unix(0, 0)

// PackSignAndWrite packs, signs and writes the artifact, and returns its content hash.
func (b Build) PackSignAndWrite(signer ssh.Signer) (id string, err error) {
	a, err := b.Pack()
	if err != nil {
		return "", err
	}
	if a, err = a.SignedWith(signer); err != nil {
		return "", err
	}
	return a.ID, a.WriteFiles(b.OutDir)
}

// Pack returns the artifact in memory, without a signature.
func (b Build) Pack() (*Artifact, error) {
	m := &Manifest{Schema: wire.SchemaArtifact, Version: b.Version, OS: b.OS, Arch: b.Arch}
	for name, content := range b.Files {
		mode := uint32(0o755)
		if name == Lock || name == Notices {
			mode = 0o644
		} else if b.OS == "darwin" {
			if err := checkMachO(name, b.Arch, content); err != nil {
				return nil, err
			}
		}
		sum := sha256.Sum256(content)
		m.Files = append(m.Files, File{Path: name, Mode: mode, Size: int64(len(content)), SHA256: hex.EncodeToString(sum[:])})
	}
	for name, to := range b.Symlinks {
		m.Files = append(m.Files, File{Path: name, LinkTarget: to})
	}
	sort.Slice(m.Files, func(i, j int) bool { return m.Files[i].Path < m.Files[j].Path })

	archive, err := b.buildArchive(m)
	if err != nil {
		return nil, fmt.Errorf("cannot pack artifact: %w", err)
	}
	sum := sha256.Sum256(archive)
	m.Archive = ArchiveInfo{SHA256: hex.EncodeToString(sum[:]), Size: int64(len(archive))}
	manifest, err := m.Encode()
	if err != nil {
		return nil, err
	}
	if _, err := b.Kind.parseManifest(manifest); err != nil {
		return nil, fmt.Errorf("cannot build artifact: %w", err)
	}
	plugins := ParseContents(manifest, b.Files[Lock]).Plugins
	return &Artifact{Manifest: m, ManifestBytes: manifest, ID: ID(manifest), VendorPlugins: plugins, kind: b.Kind, archiveBytes: archive}, nil
}

// SignedWith returns a copy of a packed artifact that has a signature.
func (a Artifact) SignedWith(signer ssh.Signer) (_ *Artifact, err error) {
	if a.Signature, err = Sign(a.ManifestBytes, signer, wire.NamespaceArtifact); err != nil {
		return nil, err
	}
	a.localSigningKey = signer.PublicKey()
	a.SignedBy = ssh.FingerprintSHA256(a.localSigningKey)
	return &a, nil
}

// WriteFiles writes the three files of an artifact from SignedWith.
func (a *Artifact) WriteFiles(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot write artifact: %w", err)
	}

	base := filepath.Join(dir, a.kind.BaseName(a.Manifest.OS, a.Manifest.Arch))
	// The manifest is written last. Open compares the archive and the signature with the manifest, so it
	// refuses the files that an interrupted PackSignAndWrite leaves behind.
	for _, f := range []struct {
		path string
		b    []byte
	}{{base + ".tar.gz", a.archiveBytes}, {base + ".json.sig", a.Signature}, {base + ".json", a.ManifestBytes}} {
		if err := durable.WriteFile(f.path, f.b, 0o644); err != nil {
			return fmt.Errorf("cannot write artifact: %w", err)
		}
	}

	return nil
}

func (b Build) buildArchive(m *Manifest) ([]byte, error) {
	var out bytes.Buffer
	z, err := gzip.NewWriterLevel(&out, 7) // level 9 takes several times as long and saves little
	if err != nil {
		return nil, err
	}

	w := tar.NewWriter(z)
	for _, f := range m.Files {
		h := &tar.Header{Name: f.Path, ModTime: epoch, Format: tar.FormatUSTAR, Uname: "root", Gname: "root"}
		if f.LinkTarget != "" {
			h.Typeflag, h.Linkname, h.Mode = tar.TypeSymlink, f.LinkTarget, 0o777
		} else {
			h.Typeflag, h.Size, h.Mode = tar.TypeReg, f.Size, int64(f.Mode)
		}

		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(b.Files[f.Path]); err != nil {
			return nil, err
		}
	}

	if err := w.Close(); err != nil {
		return nil, err
	}
	if err := z.Close(); err != nil {
		return nil, err
	}

	return out.Bytes(), nil
}
