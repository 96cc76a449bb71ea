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
	// LowDisk is the free space below which the archives of previous versions are dropped, in bytes. That happens before the
	// machine warns of its disk.
	LowDisk = floor.DiskWarn + 256<<20
	// fullDisk is the free space below which no archive stays. That happens before the disk blocks orders.
	fullDisk = floor.DiskBlock + 64<<20
)

// The symbolic links that say which version an archive belongs to.
const (
	linkAttempt  = "attempt"
	linkCurrent  = "current"
	linkPrevious = "previous"
)

// Files keeps the archives of each release's current and previous version, as NAME/SHA256.
//
// It is only a cache. Nothing is flushed or locked, and failures are ignored, because Open verifies each archive. A crash or a
// race between agentd and a carrier therefore costs at most a download.
type Files struct{ dir string }

// FilesIn returns the archives in a data directory.
func FilesIn(data string) Files { return Files{filepath.Join(data, agentpath.ReleaseFilesDir)} }

// Open returns the archive with this digest, or nil if it is missing or damaged. The caller must close it.
func (f Files) Open(release, digest string) *os.File {
	if _, err := secret.ParseDigest(digest); err != nil {
		return nil
	}

	file, err := os.Open(filepath.Join(f.dir, release, digest))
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

// Keep makes the file at a path the archive of the release's attempt, and moves it. The caller has verified the digest.
func (f Files) Keep(release, digest, path string) {
	dir := filepath.Join(f.dir, release)
	os.MkdirAll(dir, 0o700)
	os.Remove(filepath.Join(dir, linkAttempt))
	os.Symlink(digest, filepath.Join(dir, linkAttempt))
	os.Rename(path, filepath.Join(dir, digest))
}

// linked returns the digest behind a link, or "".
func (f Files) linked(release, link string) string {
	digest, _ := os.Readlink(filepath.Join(f.dir, release, link))
	return digest
}

// resolveAttempt ends an attempt, and drops the archives that are then neither current nor previous.
func (f Files) resolveAttempt(attempt Version, succeeded bool) {
	name := attempt.Name
	dir := filepath.Join(f.dir, name)
	if succeeded && attempt.Removes() {
		rmtree.Remove(dir)
		return
	}

	tried := f.linked(name, linkAttempt)
	sameFiles := tried != "" && tried == f.linked(name, linkCurrent)
	if succeeded && !sameFiles {
		os.Remove(filepath.Join(dir, linkPrevious))
		os.Rename(filepath.Join(dir, linkCurrent), filepath.Join(dir, linkPrevious))
		os.Rename(filepath.Join(dir, linkAttempt), filepath.Join(dir, linkCurrent))
	}

	stay := []string{linkCurrent, linkPrevious, f.linked(name, linkCurrent), f.linked(name, linkPrevious)}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains(stay, e.Name()) {
			os.Remove(filepath.Join(dir, e.Name()))
		}
	}
	f.MakeRoom(0)
}

// keepOnly drops the archives of all other releases. An older agent leaves them behind when it removes a release.
func (f Files) keepOnly(exists func(release string) bool) {
	releases, _ := os.ReadDir(f.dir)
	for _, e := range releases {
		if !exists(e.Name()) {
			rmtree.Remove(filepath.Join(f.dir, e.Name()))
		}
	}
}

func (f Files) freeBytes() int64 {
	disk, _ := diskspace.Of(filepath.Dir(f.dir))
	if disk.TotalBytes == 0 { // unknown, or without a limit
		return maxKeptBytes + LowDisk
	}
	return disk.FreeBytes
}

// HasRoom reports whether the disk can keep a further archive of this size, beside its unpacked files.
func (f Files) HasRoom(size int64) bool { return f.freeBytes()-2*size >= fullDisk }

// MakeRoom drops the archives that the disk cannot keep once this many bytes are written, and those beyond their limit.
func (f Files) MakeRoom(size int64) { f.drop(f.freeBytes()-size, maxKeptBytes) }

type keptArchive struct {
	path      string
	size      int64
	needsFree int64 // bytes
}

// drop applies each archive's need to a disk with "free" bytes, and leaves at most "limit" bytes.
func (f Files) drop(free, limit int64) {
	archives := f.inDropOrder()
	var total int64
	for _, a := range archives {
		total += a.size
	}
	for _, a := range archives {
		if (free < a.needsFree || total > limit) && os.Remove(a.path) == nil {
			free += a.size
			total -= a.size
		}
	}
}

// inDropOrder returns the archives of previous versions and then the others, each with the largest first.
func (f Files) inDropOrder() []keptArchive {
	var previous, others []keptArchive
	releases, _ := os.ReadDir(f.dir)
	for _, release := range releases {
		dir := filepath.Join(f.dir, release.Name())
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			info, err := e.Info()
			if err != nil || !info.Mode().IsRegular() {
				continue
			}
			a := keptArchive{filepath.Join(dir, e.Name()), info.Size(), fullDisk}
			if e.Name() == f.linked(release.Name(), linkPrevious) {
				a.needsFree = LowDisk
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
