package plugin

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/durable"
)

// verifiedImage returns a private copy of a plugin, whose hash is the one in the lock file.
//
// The invariant (R40): fleet executes only a copy that it has hashed, and that cannot have changed since.
//
//   - A sealed copy cannot change at all. It serves until this process ends.
//   - A kept copy is a file in Catalog.CacheDir, which only this account can open. It serves other processes too. It is
//     hashed again whenever its stamp differs from the one that was recorded with its hash. A crash can lose a record,
//     which costs one more hash. It cannot leave a record for an incomplete copy, because the copy is flushed first.
//   - If neither is possible, each start gets a copy of its own in runDir.
//
// The plugin's own file is never executed. It is hashed again when its stamp changes, so that an altered file is
// reported although a good copy exists.
func (c *Catalog) verifiedImage(f Found, runDir string) (*image, error) {
	if c.canCache() {
		if err := c.Verify(f); err != nil {
			return nil, err
		}
		img, err := c.cachedImage(f)
		if err == nil {
			return img, nil
		}
		c.log().Debug("cannot keep a copy of the plugin", "file", f.Path, "error", err) // for example, the disk is full
	}

	img, err := c.sealedImages.image(f, runDir)
	if err != nil {
		return nil, c.unreadableError(f, err)
	}

	if img.sha256 != f.Entry.SHA256 {
		img.close()
		return nil, c.alteredError(f, img.sha256)
	}

	return img, nil
}

// Verify returns an error unless the plugin's file has the hash in its lock file.
func (c *Catalog) Verify(f Found) error {
	record := ""
	if c.canCache() {
		record = filepath.Join(c.CacheDir, f.Entry.SHA256+".source")
	}

	sum, err := c.cachedHash(f.Path, f.Entry.SHA256, record)
	if err != nil {
		return c.unreadableError(f, err)
	}
	if sum != f.Entry.SHA256 {
		return c.alteredError(f, sum)
	}

	return nil
}

func (c *Catalog) unreadableError(f Found, err error) error {
	return c.pluginError(CodeNotStarted, f.Path, f.Entry.Description.Version, "cannot be read: %s", err)
}

func (c *Catalog) alteredError(f Found, sum string) error {
	hint := "if you trust the new file, run: fleet plugin install " + f.Path
	if f.IsBundled {
		hint = "reinstall fleet, because this plugin is part of it"
	}
	return c.pluginError(CodeAltered, f.Path, f.Entry.Description.Version,
		"has changed since it was recorded in plugins.lock: its SHA-256 is %s, not %s", sum, f.Entry.SHA256).WithHint("%s", hint)
}

// sealedImages holds the sealed copies of a catalog, by hash. All of fleet's own plugins are one program, and share one.
type sealedImages struct {
	mu     sync.Mutex // held during a copy, so that concurrent starts make only one
	byHash map[string]sealedImage
}

type sealedImage struct {
	*image
	sourceStamp fileStamp
}

// image returns a copy of the plugin. The caller must compare its hash with the lock file, and close it.
func (s *sealedImages) image(f Found, runDir string) (*image, error) {
	src, source, err := openPlugin(f.Path)
	if err != nil {
		return nil, err
	}

	src.Close()
	s.mu.Lock()
	defer s.mu.Unlock()

	known, ok := s.byHash[f.Entry.SHA256]
	if ok && known.sourceStamp == source {
		return known.dup()
	}

	img, err := newImage(f.Path, runDir)
	if err != nil || img.file == nil || img.sha256 != f.Entry.SHA256 {
		return img, err
	}
	if ok {
		known.close()
	}
	if s.byHash == nil {
		s.byHash = map[string]sealedImage{}
	}

	s.byHash[img.sha256] = sealedImage{img, source}
	return img.dup()
}

// canCache creates CacheDir, and reports whether it is a directory that no other account can open or replace.
func (c *Catalog) canCache() bool {
	if c.CacheDir == "" {
		return false
	}
	if err := os.Mkdir(c.CacheDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return false
	}
	st, err := os.Lstat(c.CacheDir)
	isPrivateDir := err == nil && st.IsDir() && st.Mode().Perm()&0o077 == 0
	return isPrivateDir && checkOwnDir(c.CacheDir) == nil && checkPathOwnership(c.CacheDir) == nil
}

// cachedImage returns the plugin's copy in CacheDir. It writes the copy only if there is no intact one.
func (c *Catalog) cachedImage(f Found) (*image, error) {
	c.cacheMu.Lock()
	defer c.cacheMu.Unlock()

	want := f.Entry.SHA256
	path := filepath.Join(c.CacheDir, want)
	sum, err := c.cachedHash(path, want, path+".copy")
	if err != nil || sum != want {
		if err := writeCopy(f.Path, path); err != nil {
			return nil, err
		}
		sum, err = c.cachedHash(path, want, path+".copy")
	}

	switch {
	case err != nil:
		return nil, err
	case sum != want:
		return nil, fmt.Errorf("the copy has an unexpected SHA-256 hash %s", sum)
	}

	return &image{path: path, sha256: sum}, unix.Access(path, unix.X_OK) // the file system may forbid programs
}

// writeCopy replaces the file `to` with a flushed, executable copy of `from`.
func writeCopy(from, to string) error {
	src, _, err := openPlugin(from)
	if err != nil {
		return err
	}
	defer src.Close()
	return replaceProgram(src, to)
}

func replaceProgram(src io.Reader, to string) error {
	allowForks := blockForks()
	defer allowForks()

	dst, err := os.CreateTemp(filepath.Dir(to), filepath.Base(to)+".new-")
	if err != nil {
		return err
	}
	defer os.Remove(dst.Name())

	_, err = io.Copy(dst, io.LimitReader(src, maxPlugin))
	if err := errors.Join(err, dst.Chmod(0o500), dst.Sync(), dst.Close()); err != nil {
		return err
	}

	return os.Rename(dst.Name(), to)
}

// maxRecord is the size limit for the record of a stamp, in bytes.
const maxRecord = 256

// cachedHash returns the hash of a file. The file `record` holds the stamp with which the file last had the hash `want`.
// While the file has that stamp, cachedHash does not read it. If `record` is "", nothing is recorded.
func (c *Catalog) cachedHash(path, want, record string) (string, error) {
	f, now, err := openPlugin(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	if before, err := durable.ReadPrivate(record, maxRecord); err == nil && fileStamp(before) == now {
		return want, nil
	}

	sum, err := copyHashed(io.Discard, f)
	if err == nil && sum == want && record != "" {
		_ = os.WriteFile(record, []byte(now), 0o600) // a missing or partial record only costs another hash
		c.sweepCache()
	}

	return sum, err
}

// abandonedCopyAge is the age at which a temporary copy counts as abandoned.
const abandonedCopyAge = time.Hour

// sweepCache removes the abandoned files in CacheDir, and those of plugins that no lock file lists.
func (c *Catalog) sweepCache() {
	found, _, err := c.Discover()
	if err != nil {
		return
	}

	listed := map[string]bool{}
	for _, f := range found {
		listed[f.Entry.SHA256] = true
	}

	entries, _ := os.ReadDir(c.CacheDir) // a file that stays is removed the next time
	for _, e := range entries {
		sum, suffix, _ := strings.Cut(e.Name(), ".")
		info, err := e.Info()
		abandoned := err == nil && strings.HasPrefix(suffix, "new-") && time.Since(info.ModTime()) > abandonedCopyAge
		if abandoned || !listed[sum] {
			_ = os.Remove(filepath.Join(c.CacheDir, e.Name()))
		}
	}
}
