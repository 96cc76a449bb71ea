package sshconfig

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const (
	// maxCacheEntries is the maximum number of cached answers. Each takes a few kilobytes. If a command has more hosts,
	// it runs ssh for nearly all of them.
	maxCacheEntries = 10000
	// putsPerPrune is after how many new answers a process looks for old ones again.
	putsPerPrune = 100
	// staleTempAge is the age after which a temporary file is assumed to be left over from a crash, and is
	// removed.
	staleTempAge = time.Hour
)

// Cache stores answers from ssh -G in a private directory, keyed by a digest of their inputs. Several
// processes can use it at once. The methods do nothing on a nil Cache.
type Cache struct {
	dir        string
	now        func() time.Time
	maxEntries int // of answers
	putCount   atomic.Int64

	scanMu        sync.Mutex
	scannedByPath map[string]*scannedFile // by path
}

// NewCache returns a cache in the directory dir. The caller must make sure that no other account
// can write there, because that account could make fleet run any ProxyCommand.
func NewCache(dir string) *Cache { return &Cache{dir: dir, now: time.Now, maxEntries: maxCacheEntries} }

const cacheHeader = "fleet-ssh-config "

func checksum(key, text string) string {
	h := sha256.New()
	io.WriteString(h, key+"\n")
	io.WriteString(h, text)
	return hex.EncodeToString(h.Sum(nil))
}

// get returns the text stored under the key. It ignores incomplete files and files that other accounts can
// access.
func (c *Cache) get(key string) (string, bool) {
	if c == nil || key == "" {
		return "", false
	}

	b, err := durable.ReadPrivate(filepath.Join(c.dir, key), maxOutputBytes+256)
	if err != nil {
		return "", false
	}

	head, text, ok := strings.Cut(string(b), "\n")
	if !ok || head != cacheHeader+checksum(key, text) {
		return "", false
	}

	return text, true
}

// put stores text under the key. It skips fsync, because get uses a checksum to detect a file that a power
// failure left incomplete.
func (c *Cache) put(key, text string) error {
	if c == nil || key == "" {
		return nil
	}

	f, err := os.CreateTemp(c.dir, ".new-*") // 0600 from the start
	if err != nil {
		return fmt.Errorf("cannot write the cache: %w", err)
	}

	_, err = fmt.Fprintf(f, "%s%s\n%s", cacheHeader, checksum(key, text), text)
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(c.dir, key))
	}
	if err != nil {
		os.Remove(f.Name())
		return fmt.Errorf("cannot write the cache: %w", err)
	}

	if c.putCount.Add(1)%putsPerPrune != 1 {
		return nil
	}

	return c.prune()
}

// prune removes abandoned temporary files and, if the cache is over its limit, the oldest answers. Several
// processes can prune at the same time.
func (c *Cache) prune() error {
	entries, err := os.ReadDir(c.dir)
	if err != nil {
		return err
	}

	type cacheFile struct {
		name    string
		modTime time.Time
	}

	var all []cacheFile
	for _, e := range entries {
		temporary := strings.HasPrefix(e.Name(), ".new-")
		if !temporary && len(entries) <= c.maxEntries {
			continue
		}

		st, err := e.Info()
		if err != nil {
			continue // another process removed it
		}

		switch {
		case !temporary:
			all = append(all, cacheFile{e.Name(), st.ModTime()})
		case c.now().Sub(st.ModTime()) > staleTempAge:
			os.Remove(filepath.Join(c.dir, e.Name()))
		}
	}

	if len(all) <= c.maxEntries {
		return nil
	}

	slices.SortFunc(all, func(a, b cacheFile) int { return a.modTime.Compare(b.modTime) })
	for _, k := range all[:len(all)-c.maxEntries*3/4] {
		if err := os.Remove(filepath.Join(c.dir, k.name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}
