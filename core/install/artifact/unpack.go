package artifact

import (
	"archive/tar"
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
)

// maxUnpacked is the most bytes that Unpack reads from an archive.
const maxUnpacked = 4 * maxArchive

// Unpack returns the verified files and links of the artifact, in memory.
func (a *Artifact) Unpack() (Build, error) {
	return a.unpack(func(string) bool { return true })
}

func (a *Artifact) unpack(wanted func(name string) bool) (Build, error) {
	m := a.Manifest
	b := Build{Kind: a.kind, OS: m.OS, Arch: m.Arch, Version: m.Version, Files: map[string][]byte{}, Links: map[string]string{}}
	archive, err := a.ReadArchive()
	if err != nil {
		return b, err
	}

	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return b, refusal(m.Version, "%w", err)
	}

	files := tar.NewReader(io.LimitReader(plain, maxUnpacked))
	for _, f := range m.Files { // Build.Pack writes them in this order
		if h, err := files.Next(); err != nil || h.Name != f.Path {
			return b, refusal(m.Version, "the archive is missing %s", f.Path)
		}

		switch {
		case f.Link != "":
			b.Links[f.Path] = f.Link
		case wanted(f.Path):
			content, err := io.ReadAll(io.LimitReader(files, f.Size))
			if err != nil || ID(content) != f.SHA256 {
				return b, refusal(m.Version, "%s differs from the signed file", f.Path)
			}
			b.Files[f.Path] = content
		}
	}

	return b, nil
}

// readPlugins sets a.Plugins. It unpacks the archive only if the manifest has a vendor's plugin.
func (a *Artifact) readPlugins() error {
	if len(ParseContents(a.Bytes, nil).Plugins) == 0 {
		return nil
	}
	b, err := a.unpack(func(name string) bool { return name == Lock })
	a.Plugins = ParseContents(a.Bytes, b.Files[Lock]).Plugins
	return err
}
