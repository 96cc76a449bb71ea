package artifact

import (
	"archive/tar"
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
)

// maxUnpacked is the most bytes that UnpackInMemory reads from an archive.
const maxUnpacked = 4 * maxArchive

// UnpackInMemory returns the verified files and links of the artifact, in memory.
func (a *Artifact) UnpackInMemory() (Build, error) {
	return a.unpackMatching(func(string) bool { return true })
}

func (a *Artifact) unpackMatching(wanted func(name string) bool) (Build, error) {
	m := a.Manifest
	b := Build{Kind: a.kind, OS: m.OS, Arch: m.Arch, Version: m.Version, Files: map[string][]byte{}, Symlinks: map[string]string{}}
	archive, err := a.ReadArchive()
	if err != nil {
		return b, err
	}

	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return b, refusedError(m.Version, "%w", err)
	}

	files := tar.NewReader(io.LimitReader(plain, maxUnpacked))
	for _, f := range m.Files { // Build.Pack writes them in this order
		if h, err := files.Next(); err != nil || h.Name != f.Path {
			return b, refusedError(m.Version, "the archive is missing %s", f.Path)
		}

		switch {
		case f.LinkTarget != "":
			b.Symlinks[f.Path] = f.LinkTarget
		case wanted(f.Path):
			content, err := io.ReadAll(io.LimitReader(files, f.Size))
			if err != nil || ID(content) != f.SHA256 {
				return b, refusedError(m.Version, "%s differs from the signed file", f.Path)
			}
			b.Files[f.Path] = content
		}
	}

	return b, nil
}

// loadVendorPlugins sets a.VendorPlugins. It unpacks the archive only if the manifest has a vendor's plugin.
func (a *Artifact) loadVendorPlugins() error {
	if len(ParseContents(a.ManifestBytes, nil).Plugins) == 0 {
		return nil
	}
	b, err := a.unpackMatching(func(name string) bool { return name == Lock })
	a.VendorPlugins = ParseContents(a.ManifestBytes, b.Files[Lock]).Plugins
	return err
}
