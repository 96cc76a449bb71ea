// Package lock reads and writes plugins.lock. A lock file lists the plugins that
// fleet is allowed to run, with the SHA-256 hash and the description of each.
//
// The build writes a lock file next to fleet's executables, for fleet's own plugins. Vendors' plugins are in
// the lock file of the user who installed them, or in one that root writes for all users. A plugin's
// description cannot change unless its hash changes. fleet can therefore read the description from the lock,
// without running the plugin.
//
// The package must not know where lock files are or how plugins are started.
package lock

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/plugins/sdk"
)

// FileName is the name of every lock file.
const FileName = "plugins.lock"

// Schema is the schema of a lock file.
const Schema = "fleet.plugins-lock/v1"

// maxSize is the size limit for a lock file, in bytes.
const maxSize = 4 << 20

// Lock is the content of a lock file.
type Lock struct {
	Schema  string  `json:"schema"`
	Plugins []Entry `json:"plugins"`
}

// Entry describes one plugin in a lock file.
type Entry struct {
	FileName    string          `json:"file"` // base name, such as fleet-probe-host
	SHA256      string          `json:"sha256"`
	Description sdk.Description `json:"description"`
	// OtherBuildsSHA256 has the hashes of the same plugin for other platforms, by GOOS/GOARCH.
	OtherBuildsSHA256 map[string]string `json:"builds,omitempty"`
}

// ErrMalformed is wrapped by every error about the content of a lock file.
var ErrMalformed = errors.New("malformed lock file")

// Parse parses and validates a lock file. It rejects the whole file if any part is invalid, but ignores unknown
// fields. If you add a field that restricts plugins, change Schema too, because older versions would otherwise ignore
// the restriction.
func Parse(b []byte) (Lock, error) {
	var l Lock
	if err := json.Unmarshal(b, &l); err != nil {
		return Lock{}, fmt.Errorf("%w: %s", ErrMalformed, err)
	}
	if l.Schema != Schema {
		return Lock{}, fmt.Errorf("%w: schema is %q, not %q", ErrMalformed, l.Schema, Schema)
	}

	seen := map[string]bool{}
	for _, e := range l.Plugins {
		if err := e.check(); err != nil {
			return Lock{}, fmt.Errorf("%w: %s", ErrMalformed, err)
		}
		if seen[e.FileName] {
			return Lock{}, fmt.Errorf("%w: %s is listed twice", ErrMalformed, e.FileName)
		}
		seen[e.FileName] = true
	}

	return l, nil
}

func (e Entry) check() error {
	if _, _, ok := sdk.ParseFileName(e.FileName); !ok {
		return fmt.Errorf("%q is not the name of a plugin", e.FileName)
	}
	if b, err := hex.DecodeString(e.SHA256); err != nil || len(b) != sha256.Size || e.SHA256 != strings.ToLower(e.SHA256) {
		return fmt.Errorf("%s: %q is not a SHA-256 hash", e.FileName, e.SHA256)
	}
	if err := e.Description.Check(); err != nil {
		return fmt.Errorf("%s: %s", e.FileName, err)
	}

	if e.Description.FileName() != e.FileName {
		return fmt.Errorf("the entry for %s describes a different plugin, %s", e.FileName, e.Description.FileName())
	}

	return nil
}

// Read reads a lock file. A missing file is treated as empty.
func Read(path string) (Lock, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Lock{Schema: Schema}, nil
	}
	if err != nil {
		return Lock{}, err
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err != nil {
		return Lock{}, err
	}
	if len(b) > maxSize {
		return Lock{}, fmt.Errorf("%s: %w: more than %d bytes", path, ErrMalformed, maxSize)
	}

	l, err := Parse(b)
	if err != nil {
		return Lock{}, fmt.Errorf("%s: %w", path, err)
	}

	return l, nil
}

// Write replaces a lock file. The entries are sorted by name.
func Write(path string, l Lock) error {
	b, err := l.Encode()
	if err != nil {
		return err
	}
	return durable.WriteFile(path, b, 0o644)
}

// Encode returns the content of the lock file. The entries are sorted by name, so their order
// in l makes no difference.
func (l Lock) Encode() ([]byte, error) {
	l.Schema = Schema
	l.Plugins = slices.Clone(l.Plugins)
	slices.SortFunc(l.Plugins, func(a, b Entry) int { return strings.Compare(a.FileName, b.FileName) })
	b, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return nil, err
	}
	return append(b, '\n'), nil
}

// Get finds a plugin by file name.
func (l Lock) Get(file string) (Entry, bool) {
	for _, e := range l.Plugins {
		if e.FileName == file {
			return e, true
		}
	}
	return Entry{}, false
}

// With returns a copy of the lock with an entry added or replaced.
func (l Lock) With(e Entry) Lock {
	return Lock{Schema: Schema, Plugins: append(l.Without(e.FileName).Plugins, e)}
}

// Without returns a copy of the lock with the named file's entry removed.
func (l Lock) Without(file string) Lock {
	kept := []Entry{}
	for _, e := range l.Plugins {
		if e.FileName != file {
			kept = append(kept, e)
		}
	}
	return Lock{Schema: Schema, Plugins: kept}
}
