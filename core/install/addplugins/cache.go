package addplugins

import (
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
)

// SaveToCache writes a composed artifact below the person's cache directory, and returns the path of its archive. An order brings
// files, and a retry reads them again, so they stay for as long as an order can wait. Nothing else reads them.
func SaveToCache(a *artifact.Artifact, cache string) (string, error) {
	parent := filepath.Join(cache, "artifacts")
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > wire.MaxOrderLifetime {
			rmtree.Remove(filepath.Join(parent, e.Name())) // the next call tries again
		}
	}
	dir := filepath.Join(parent, artifact.ID([]byte(a.ID+a.SignedBy)))
	return filepath.Join(dir, artifact.BaseName(a.Manifest.OS, a.Manifest.Arch)+".tar.gz"), a.WriteFiles(dir)
}
