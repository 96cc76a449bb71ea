package release

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk/floor"
)

const (
	// maxKeptBytes limits the archives of all releases together.
	maxKeptBytes = 4 << 30
	// LowDiskBytes is the free space below which the archives of previous versions are dropped, in bytes. That happens before the
	// machine warns of its disk.
	LowDiskBytes = floor.DiskWarn + 256<<20
	// fullDiskBytes is the free space below which no archive stays. That happens before the disk blocks orders.
	fullDiskBytes = floor.DiskBlock + 64<<20
)

// The symbolic links that say which version an archive belongs to.
const (
	linkAttempt  = "attempt"
	linkCurrent  = "current"
	linkPrevious = "previous"
)

// ArchiveCache keeps the archives of each release's current and previous version, as NAME/SHA256.
//
// It is only a cache. Nothing is flushed or locked, and failures are ignored, because OpenVerified verifies each archive. A
// crash or a race between agentd and a carrier therefore costs at most a download.
type ArchiveCache struct{ dir string }

// ArchiveCacheIn returns the archives in a data directory.
func ArchiveCacheIn(data string) ArchiveCache {
	return ArchiveCache{filepath.Join(data, agentpath.ReleaseFilesDir)}
}

// OpenVerified returns the archive with this digest, or nil if it is missing or damaged. The caller must close it.
func (c ArchiveCache) OpenVerified(release, digest string) *os.File {
	if _, err := secret.ParseDigest(digest); err != nil {
		return nil
	}

	file, err := os.Open(filepath.Join(c.dir, release, digest))
	if err != nil {
		return nil
	}

	hash := sha256.New()
	if _, err := io.Copy(hash, io.NewSectionReader(file, 0, maxKeptBytes)); err != nil || hex.EncodeToString(hash.Sum(nil)) != digest {
		file.Close()
		return nil
	}

	return file
}

// AddForAttempt makes the file at a path the archive of the release's attempt, and moves it. The caller has verified the digest.
func (c ArchiveCache) AddForAttempt(release, digest, path string) {
	dir := filepath.Join(c.dir, release)
	os.MkdirAll(dir, 0o700)
	os.Remove(filepath.Join(dir, linkAttempt))
	os.Symlink(digest, filepath.Join(dir, linkAttempt))
	os.Rename(path, filepath.Join(dir, digest))
}

// linkedDigest returns the digest behind a link, or "".
func (c ArchiveCache) linkedDigest(release, link string) string {
	digest, _ := os.Readlink(filepath.Join(c.dir, release, link))
	return digest
}

// promoteOrDropAttempt ends an attempt, and drops the archives that are then neither current nor previous.
func (c ArchiveCache) promoteOrDropAttempt(attempt Version, succeeded bool) {
	name := attempt.Name
	dir := filepath.Join(c.dir, name)
	if succeeded && attempt.IsRemoval() {
		rmtree.Remove(dir)
		return
	}

	tried := c.linkedDigest(name, linkAttempt)
	sameFiles := tried != "" && tried == c.linkedDigest(name, linkCurrent)
	if succeeded && !sameFiles {
		os.Remove(filepath.Join(dir, linkPrevious))
		os.Rename(filepath.Join(dir, linkCurrent), filepath.Join(dir, linkPrevious))
		os.Rename(filepath.Join(dir, linkAttempt), filepath.Join(dir, linkCurrent))
	}

	stay := []string{linkCurrent, linkPrevious, c.linkedDigest(name, linkCurrent), c.linkedDigest(name, linkPrevious)}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains(stay, e.Name()) {
			os.Remove(filepath.Join(dir, e.Name()))
		}
	}
	c.MakeRoom(0)
}

// removeUnknownReleases drops the archives of all other releases. An older agent leaves them behind when it removes a release.
func (c ArchiveCache) removeUnknownReleases(exists func(release string) bool) {
	releases, _ := os.ReadDir(c.dir)
	for _, e := range releases {
		if !exists(e.Name()) {
			rmtree.Remove(filepath.Join(c.dir, e.Name()))
		}
	}
}

func (c ArchiveCache) diskFreeBytes() int64 {
	disk, _ := diskspace.Of(filepath.Dir(c.dir))
	if disk.TotalBytes == 0 { // unknown, or without a limit
		return maxKeptBytes + LowDiskBytes
	}
	return disk.FreeBytes
}

// HasRoom reports whether the disk can keep a further archive of this size, beside its unpacked files.
func (c ArchiveCache) HasRoom(size int64) bool { return c.diskFreeBytes()-2*size >= fullDiskBytes }

// MakeRoom drops the archives that the disk cannot keep once this many bytes are written, and those beyond their limit.
func (c ArchiveCache) MakeRoom(size int64) { c.evict(c.diskFreeBytes()-size, maxKeptBytes) }

type keptArchive struct {
	path                string
	size                int64
	evictBelowFreeBytes int64 // bytes
}

// evict applies each archive's need to a disk with "free" bytes, and leaves at most "limit" bytes.
func (c ArchiveCache) evict(free, limit int64) {
	archives := c.inEvictionOrder()
	var total int64
	for _, a := range archives {
		total += a.size
	}
	for _, a := range archives {
		needsRoom := free < a.evictBelowFreeBytes || total > limit
		if needsRoom && os.Remove(a.path) == nil {
			free += a.size
			total -= a.size
		}
	}
}

// inEvictionOrder returns the archives of previous versions and then the others, each with the largest first.
func (c ArchiveCache) inEvictionOrder() []keptArchive {
	var previous, others []keptArchive
	releases, _ := os.ReadDir(c.dir)
	for _, release := range releases {
		dir := filepath.Join(c.dir, release.Name())
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			info, err := e.Info()
			if err != nil || !info.Mode().IsRegular() {
				continue
			}
			a := keptArchive{filepath.Join(dir, e.Name()), info.Size(), fullDiskBytes}
			if e.Name() == c.linkedDigest(release.Name(), linkPrevious) {
				a.evictBelowFreeBytes = LowDiskBytes
				previous = append(previous, a)
			} else {
				others = append(others, a)
			}
		}
	}

	largestFirst := func(a, b keptArchive) int { return cmp.Compare(b.size, a.size) }
	slices.SortFunc(previous, largestFirst)
	slices.SortFunc(others, largestFirst)
	return append(previous, others...)
}
