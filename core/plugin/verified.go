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

// verifiedCopy returns a private copy of a plugin, whose hash is the one in the lock file.
//
// The invariant (R40): fleet executes only a copy that it has hashed, and that cannot have changed since.
//
//   - A sealed copy cannot change at all. It serves until this process ends.
//   - A kept copy is a file in Catalog.VerifiedCopyDir, which only this account can open. It serves other processes too. It is
//     hashed again whenever its stamp differs from the one that was recorded with its hash. A crash can lose a record,
//     which costs one more hash. It cannot leave a record for an incomplete copy, because the copy is flushed first.
//   - If neither is possible, each start gets a copy of its own in runDir.
//
// The plugin's own file is never executed. It is hashed again when its stamp changes, so that an altered file is
// reported although a good copy exists.
func (c *Catalog) verifiedCopy(f Candidate, runDir string) (*execCopy, error) {
	if c.ensurePrivateCacheDir() {
		if err := c.VerifyHash(f); err != nil {
			return nil, err
		}
		img, err := c.ensureCachedCopy(f)
		if err == nil {
			return img, nil
		}
		c.log().Debug("cannot keep a copy of the plugin", "file", f.Path, "error", err) // for example, the disk is full
	}

	img, err := c.sealedCopies.getOrCopy(f, runDir)
	if err != nil {
		return nil, c.unreadableError(f, err)
	}

	if img.sha256 != f.LockEntry.SHA256 {
		img.close()
		return nil, c.hashMismatchError(f, img.sha256)
	}

	return img, nil
}

// VerifyHash returns an error unless the plugin's file has the hash in its lock file.
func (c *Catalog) VerifyHash(f Candidate) error {
	record := ""
	if c.ensurePrivateCacheDir() {
		record = filepath.Join(c.VerifiedCopyDir, f.LockEntry.SHA256+".source")
	}

	sum, err := c.hashWithStampCache(f.Path, f.LockEntry.SHA256, record)
	if err != nil {
		return c.unreadableError(f, err)
	}
	if sum != f.LockEntry.SHA256 {
		return c.hashMismatchError(f, sum)
	}

	return nil
}

func (c *Catalog) unreadableError(f Candidate, err error) error {
	return c.pluginError(CodeNotStarted, f.Path, f.LockEntry.Description.Version, "cannot be read: %s", err)
}

func (c *Catalog) hashMismatchError(f Candidate, sum string) error {
	hint := "if you trust the new file, run: fleet plugin install " + f.Path
	if f.IsBundled {
		hint = "reinstall fleet, because this plugin is part of it"
	}
	return c.pluginError(CodeAltered, f.Path, f.LockEntry.Description.Version,
		"has changed since it was recorded in plugins.lock: its SHA-256 is %s, not %s", sum, f.LockEntry.SHA256).WithHint("%s", hint)
}

// sealedCopyCache holds the sealed copies of a catalog, by hash. All of fleet's own plugins are one program, and share one.
type sealedCopyCache struct {
	mu     sync.Mutex // held during a copy, so that concurrent starts make only one
	byHash map[string]sealedCopy
}

type sealedCopy struct {
	*execCopy
	sourceStamp fileStamp
}

// getOrCopy returns a copy of the plugin. The caller must compare its hash with the lock file, and close it.
func (s *sealedCopyCache) getOrCopy(f Candidate, runDir string) (*execCopy, error) {
	src, source, err := openPluginFile(f.Path)
	if err != nil {
		return nil, err
	}

	src.Close()
	s.mu.Lock()
	defer s.mu.Unlock()

	known, ok := s.byHash[f.LockEntry.SHA256]
	if ok && known.sourceStamp == source {
		return known.dup()
	}

	img, err := newExecCopy(f.Path, runDir)
	if err != nil || img.memfd == nil || img.sha256 != f.LockEntry.SHA256 {
		return img, err
	}
	if ok {
		known.close()
	}
	if s.byHash == nil {
		s.byHash = map[string]sealedCopy{}
	}

	s.byHash[img.sha256] = sealedCopy{img, source}
	return img.dup()
}

// ensurePrivateCacheDir creates VerifiedCopyDir, and reports whether it is a directory that no other account can open or replace.
func (c *Catalog) ensurePrivateCacheDir() bool {
	if c.VerifiedCopyDir == "" {
		return false
	}
	if err := os.Mkdir(c.VerifiedCopyDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return false
	}
	st, err := os.Lstat(c.VerifiedCopyDir)
	isPrivateDir := err == nil && st.IsDir() && st.Mode().Perm()&0o077 == 0
	return isPrivateDir && checkOwnedBySelf(c.VerifiedCopyDir) == nil && checkPathTamperProof(c.VerifiedCopyDir) == nil
}

// ensureCachedCopy returns the plugin's copy in VerifiedCopyDir. It writes the copy only if there is no intact one.
func (c *Catalog) ensureCachedCopy(f Candidate) (*execCopy, error) {
	c.cacheMu.Lock()
	defer c.cacheMu.Unlock()

	want := f.LockEntry.SHA256
	path := filepath.Join(c.VerifiedCopyDir, want)
	sum, err := c.hashWithStampCache(path, want, path+".copy")
	if err != nil || sum != want {
		if err := copyPluginFile(f.Path, path); err != nil {
			return nil, err
		}
		sum, err = c.hashWithStampCache(path, want, path+".copy")
	}

	switch {
	case err != nil:
		return nil, err
	case sum != want:
		return nil, fmt.Errorf("the copy has an unexpected SHA-256 hash %s", sum)
	}

	return &execCopy{execPath: path, sha256: sum}, unix.Access(path, unix.X_OK) // the file system may forbid programs
}

// copyPluginFile replaces the file `to` with a flushed, executable copy of `from`.
func copyPluginFile(from, to string) error {
	src, _, err := openPluginFile(from)
	if err != nil {
		return err
	}
	defer src.Close()
	return writeExecutableAtomic(src, to)
}

func writeExecutableAtomic(src io.Reader, to string) error {
	allowForks := blockForks()
	defer allowForks()

	dst, err := os.CreateTemp(filepath.Dir(to), filepath.Base(to)+".new-")
	if err != nil {
		return err
	}
	defer os.Remove(dst.Name())

	_, err = io.Copy(dst, io.LimitReader(src, maxPluginSize))
	if err := errors.Join(err, dst.Chmod(0o500), dst.Sync(), dst.Close()); err != nil {
		return err
	}

	return os.Rename(dst.Name(), to)
}

// maxStampSize is the size limit for the record of a stamp, in bytes.
const maxStampSize = 256

// hashWithStampCache returns the hash of a file. The file `record` holds the stamp with which the file last had the hash `want`.
// While the file has that stamp, hashWithStampCache does not read it. If `record` is "", nothing is recorded.
func (c *Catalog) hashWithStampCache(path, want, record string) (string, error) {
	f, now, err := openPluginFile(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	if before, err := durable.ReadPrivate(record, maxStampSize); err == nil && fileStamp(before) == now {
		return want, nil
	}

	sum, err := copyHashed(io.Discard, f)
	if err == nil && sum == want && record != "" {
		_ = os.WriteFile(record, []byte(now), 0o600) // a missing or partial record only costs another hash
		c.removeStaleCopies()
	}

	return sum, err
}

// abandonedCopyAge is the age at which a temporary copy counts as abandoned.
const abandonedCopyAge = time.Hour

// removeStaleCopies removes the abandoned files in VerifiedCopyDir, and those of plugins that no lock file lists.
func (c *Catalog) removeStaleCopies() {
	found, _, err := c.Discover()
	if err != nil {
		return
	}

	listed := map[string]bool{}
	for _, f := range found {
		listed[f.LockEntry.SHA256] = true
	}

	entries, _ := os.ReadDir(c.VerifiedCopyDir) // a file that stays is removed the next time
	for _, e := range entries {
		sum, suffix, _ := strings.Cut(e.Name(), ".")
		info, err := e.Info()
		abandoned := err == nil && strings.HasPrefix(suffix, "new-") && time.Since(info.ModTime()) > abandonedCopyAge
		if abandoned || !listed[sum] {
			_ = os.Remove(filepath.Join(c.VerifiedCopyDir, e.Name()))
		}
	}
}
