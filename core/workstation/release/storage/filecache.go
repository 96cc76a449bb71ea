package storage

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/depot"
)

// A publisher caches the version files that it uploads or downloads, because it needs them to make the next version's
// patch. They stay encrypted and are verified when read, so the cache needs no flushing or locking, and its failures
// are ignored.

const (
	fileCacheDir      = "release-files" // in fleet's cache directory
	maxFileCacheBytes = 1 << 30         // bytes
	fileCacheLifetime = 90 * 24 * time.Hour
)

type fileCache struct {
	depot.Shelf
	dir, teamIdentity string
}

// CachingShelf returns the shelf wrapped in a local cache of every object that is read or written through it. A cached
// copy can be corrupt, so after an error, read from s.Store instead.
func (s *Shelf) CachingShelf() depot.Shelf {
	cache, err := s.Client.Dirs.Cache()
	dir := filepath.Join(cache, fileCacheDir)
	if err != nil || os.MkdirAll(dir, 0o700) != nil {
		return s.Store
	}
	return fileCache{s.Store, dir, string(s.Team.Chain.IdentityDigest)}
}

func (c fileCache) path(name string) string {
	return filepath.Join(c.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(c.teamIdentity+"/"+name))))
}

func (c fileCache) Get(ctx context.Context, name string) ([]byte, error) {
	if data, err := os.ReadFile(c.path(name)); err == nil {
		os.Chtimes(c.path(name), time.Time{}, time.Now())
		return data, nil
	}
	data, err := c.Shelf.Get(ctx, name)
	if err == nil {
		c.storeLocally(name, data)
	}
	return data, err
}

func (c fileCache) Put(ctx context.Context, reservation depot.Reservation, name string, data []byte, until time.Time) error {
	err := c.Shelf.Put(ctx, reservation, name, data, until)
	if err == nil {
		c.storeLocally(name, data)
	}
	return err
}

func (c fileCache) storeLocally(name string, data []byte) {
	if os.WriteFile(c.path(name), data, 0o600) != nil {
		os.Remove(c.path(name))
	}
	c.trim(maxFileCacheBytes)
}

// trim removes the least recently used copies until the cache fits in "limit" bytes, and any that were not used for
// fileCacheLifetime.
func (c fileCache) trim(limit int64) {
	entries, _ := os.ReadDir(c.dir)
	var copies []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			copies = append(copies, info)
		}
	}

	slices.SortFunc(copies, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, info := range copies {
		limit -= info.Size()
		if limit < 0 || time.Since(info.ModTime()) > fileCacheLifetime {
			os.Remove(filepath.Join(c.dir, info.Name()))
		}
	}
}
