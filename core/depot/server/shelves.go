package server

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
)

const shelvesDir = "shelves"

// shelves keeps the objects of all teams' shelves in DIR/shelves. Each is one file, whose name is the hash of its path,
// and which has a line with its objectMeta before the content. An object therefore appears and goes as a whole. It is safe for
// concurrent use.
type shelves struct {
	dir       string
	slotStore *slotStore // counts the space

	mu            sync.RWMutex
	sortedObjects []objectMeta // of all files, sorted by path
}

// objectMeta describes an object on a shelf.
type objectMeta struct {
	Path     string    `json:"path"` // the shelf's ID, a slash and the name
	Size     int64     `json:"size"`
	StoredAt time.Time `json:"at"`
	Until    time.Time `json:"until,omitzero"`
	Signer   string    `json:"signer"` // the fingerprint of the key that has put it
}

func (m objectMeta) expired(now time.Time) bool { return !m.Until.IsZero() && !now.Before(m.Until) }

// baseName returns the last element of the path.
func (m objectMeta) baseName() string { return filepath.Base(m.Path) }

var errNotOwnObject = errors.New("a key without full access can delete only objects that it uploaded")

// openShelves reads the metadata of all objects. It leaves out a damaged file, so that the rest of the depot stays in service.
func openShelves(dir string, store *slotStore, log *slog.Logger) (*shelves, error) {
	s := &shelves{dir: filepath.Join(dir, shelvesDir), slotStore: store}
	if err := errors.Join(os.MkdirAll(s.dir, 0o700), durable.SyncDir(dir)); err != nil {
		return nil, err
	}

	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		file := filepath.Join(s.dir, e.Name())
		l, err := readObjectMeta(file)
		if err != nil || s.filePath(l.Path) != file {
			log.Warn("ignoring a damaged file", "file", file, "error", err)
			continue
		}
		s.sortedObjects = append(s.sortedObjects, l)
		store.usedBytes.Add(depot.QuotaCost(l.Size))
	}

	slices.SortFunc(s.sortedObjects, func(a, b objectMeta) int { return strings.Compare(a.Path, b.Path) })
	return s, err
}

func readObjectMeta(file string) (l objectMeta, err error) {
	f, err := os.Open(file)
	if err != nil {
		return l, err
	}
	defer f.Close()
	line, err := bufio.NewReader(f).ReadSlice('\n')
	if err == nil {
		err = json.Unmarshal(line, &l)
	}
	return l, err
}

func (s *shelves) filePath(path string) string {
	return filepath.Join(s.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(path))))
}

// indexOf returns where a path is or belongs in s.sortedObjects. The caller holds the mutex.
func (s *shelves) indexOf(path string) (i int, found bool) {
	return slices.BinarySearchFunc(s.sortedObjects, path, func(l objectMeta, path string) int { return strings.Compare(l.Path, path) })
}

// list returns up to "limit" objects whose paths have the prefix and follow "after".
func (s *shelves) list(prefix, after string, limit int, now time.Time) (labels []objectMeta, more bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	first, _ := s.indexOf(max(prefix, after))
	for _, l := range s.sortedObjects[first:] {
		switch {
		case !strings.HasPrefix(l.Path, prefix):
			return labels, false
		case l.Path == after || l.expired(now):
		case len(labels) == limit:
			return labels, true
		default:
			labels = append(labels, l)
		}
	}

	return labels, false
}

// listAll returns the objects whose paths have the prefix.
func (s *shelves) listAll(prefix string, now time.Time) []objectMeta {
	labels, _ := s.list(prefix, "", depot.MaxShelfItems, now)
	return labels
}

// firstWithPrefix returns the first of them.
func (s *shelves) firstWithPrefix(prefix string, now time.Time) (l objectMeta, found bool) {
	labels, _ := s.list(prefix, "", 1, now)
	if len(labels) == 0 {
		return l, false
	}
	return labels[0], true
}

// read returns an object's content.
func (s *shelves) read(path string, now time.Time) ([]byte, error) {
	file, content, err := s.open(path, now)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(content)
}

// open returns an object's file and its content, or an error that wraps fs.ErrNotExist. The caller must close the file.
func (s *shelves) open(path string, now time.Time) (*os.File, *io.SectionReader, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	i, found := s.indexOf(path)
	if !found || s.sortedObjects[i].expired(now) {
		return nil, nil, fs.ErrNotExist
	}

	file, err := os.Open(s.filePath(path))
	if err != nil {
		return nil, nil, err
	}

	info, err := file.Stat()
	if err != nil {
		file.Close()
		return nil, nil, err
	}

	size := s.sortedObjects[i].Size
	return file, io.NewSectionReader(file, info.Size()-size, size), nil
}

// putWithinQuota stores an object of exactly l.Size bytes, unless it exists. It lets the depot fill up to the limit.
func (s *shelves) putWithinQuota(limit quota, l objectMeta, body io.Reader) error {
	line, err := json.Marshal(l)
	if err != nil {
		return err
	}

	line = append(line, '\n')
	cost := depot.QuotaCost(l.Size)
	content := io.MultiReader(bytes.NewReader(line), body)

	return s.slotStore.receiveAndCommit(content, int64(len(line))+l.Size, cost, limit, func(upload string) error {
		if err := s.commit(l, upload); err != nil {
			return err
		}
		return durable.SyncDir(s.dir)
	})
}

func (s *shelves) commit(l objectMeta, upload string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	i, found := s.indexOf(l.Path)
	if found && !s.sortedObjects[i].expired(l.StoredAt) {
		return nil
	}

	if found {
		if err := s.removeAt(i); err != nil {
			return err
		}
	}

	if err := os.Rename(upload, s.filePath(l.Path)); err != nil {
		return err
	}

	s.sortedObjects = slices.Insert(s.sortedObjects, i, l)
	s.slotStore.usedBytes.Add(depot.QuotaCost(l.Size))
	return nil
}

// remove removes an object, if it exists. It returns errNotOwnObject if allowed() returns false.
func (s *shelves) remove(path string, allowed func(objectMeta) bool) error {
	return s.removeAll([]string{path}, allowed)
}

// removeAll is remove for each path in turn. It continues after errNotOwnObject, because a job cannot tell which of its objects a
// member has copied from another depot. It stops at any other failure, and flushes the directory once.
func (s *shelves) removeAll(paths []string, allowed func(objectMeta) bool) error {
	var refused error
	for _, path := range paths {
		switch err := s.unlink(path, allowed); {
		case errors.Is(err, errNotOwnObject):
			refused = err
		case err != nil:
			return errors.Join(err, durable.SyncDir(s.dir))
		}
	}
	return cmp.Or(durable.SyncDir(s.dir), refused)
}

func (s *shelves) unlink(path string, allowed func(objectMeta) bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, found := s.indexOf(path)
	if !found {
		return nil
	}
	if !allowed(s.sortedObjects[i]) {
		return errNotOwnObject
	}
	return s.removeAt(i)
}

// removeAt removes the object at an index. The caller holds the mutex.
func (s *shelves) removeAt(i int) error {
	if err := os.Remove(s.filePath(s.sortedObjects[i].Path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.slotStore.usedBytes.Add(-depot.QuotaCost(s.sortedObjects[i].Size))
	s.sortedObjects = slices.Delete(s.sortedObjects, i, i+1)
	return nil
}

// removeExpired removes the objects that have expired. It continues after a failure, and returns the last error.
func (s *shelves) removeExpired(now time.Time) (last error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, v := range slices.Backward(s.sortedObjects) {
		if !v.expired(now) {
			continue
		}
		if err := s.removeAt(i); err != nil {
			last = err
		}
	}
	return last
}
