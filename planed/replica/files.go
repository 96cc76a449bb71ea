package replica

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

const recordFiles = "files"

// Files keeps plane.json and the CA files identical on all replicas.
//
// A shared record in the database holds the current files. Each version of this set of files is called an
// edition, and each data directory remembers the last edition that it had. Local files that differ from the
// record are published in two cases:
//
//   - The directory had the current edition and was then changed. Reverting a file to earlier content does
//     not qualify, because an outdated deployment would cause the same change.
//   - The directory has a newer edition than the record, because the database was restored from a backup.
//
// In all other cases, the shared files overwrite the local ones. The edition is saved last, so an interrupted
// update is repeated at the next start.
type Files struct {
	Shared *SharedState
	Dir    string
	Log    hclog.Logger
	// Taken, if not nil, is called after the files in Dir have been updated from the database.
	Taken func()

	mu     sync.Mutex
	agreed contents // the files as of the last sync; nil forces a new comparison
}

// contents maps the name of each existing file to its content.
type contents map[string][]byte

func (c contents) equal(other contents) bool { return maps.EqualFunc(c, other, bytes.Equal) }

// edition identifies one set of files. It is the content of datadir.FileEdition.
type edition struct {
	Number int64  `json:"number"`
	Digest string `json:"digest"`
}

func (c contents) digest() string {
	b, _ := json.Marshal(c) // cannot fail, and sorts the names
	return contentID("", b)
}

type filesRecord struct {
	Edition edition  `json:"edition"`
	Current contents `json:"current"`
	Known   []string `json:"known"` // the contentID of every file version published so far
}

func contentID(name string, content []byte) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(append([]byte(name+"\n"), content...)))
}

func (r *filesRecord) knows(name string, content []byte) bool {
	return slices.Contains(r.Known, contentID(name, content))
}

// revertedBy reports whether a local file was reverted to earlier content. FileRoots is exempt, so that a
// person can always remove a trusted root.
func (r *filesRecord) revertedBy(local contents) bool {
	for name, b := range local {
		if name != datadir.FileRoots && !bytes.Equal(b, r.Current[name]) && (r.knows(name, b) || precedes(b, r.Current[name])) {
			return true
		}
	}
	return false
}

// precedes reports whether a local certificate or plane.json is older than the shared copy, based on file
// contents alone. This is needed because restoring a backup loses the list of earlier versions.
func precedes(local, current []byte) bool {
	if a, err := ca.DecodeCert(local); err == nil {
		b, err := ca.DecodeCert(current)
		return err == nil && a.NotBefore.Before(b.NotBefore)
	}
	var a, b datadir.Plane
	return json.Unmarshal(local, &a) == nil && json.Unmarshal(current, &b) == nil && slices.Contains(b.Former, a.URL) && !slices.Contains(a.Former, b.URL)
}

// Follow updates the local files if another replica has published a change.
func (f *Files) Follow(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r, err := Update(store.Urgent(ctx), f.Shared, recordFiles, func(*filesRecord) bool { return false })
	if err != nil || (f.agreed != nil && f.agreed.equal(r.Current)) {
		return err
	}
	return f.compare(ctx, false)
}

// Offer publishes the local files to all replicas. If the local files are outdated, Offer replaces them with
// the shared ones instead. Call it at startup and after a person has changed a file.
func (f *Files) Offer(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.compare(ctx, false)
}

// compare synchronizes the directory with the shared record. "rotated" is true if a rotation has just changed
// the files. Only a rotation may revert a file to earlier content.
func (f *Files) compare(ctx context.Context, rotated bool) error {
	local := contents{}
	for _, name := range datadir.SharedFiles {
		if b, err := os.ReadFile(filepath.Join(f.Dir, name)); err == nil {
			local[name] = b
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	var had edition
	note := filepath.Join(f.Dir, datadir.FileEdition)
	if b, err := durable.ReadPrivate(note, 1<<10); err != nil || json.Unmarshal(b, &had) != nil {
		had = edition{} // treat the directory as outdated
	}

	var unusable error
	r, err := Update(store.Urgent(ctx), f.Shared, recordFiles, func(r *filesRecord) bool {
		ahead := r.Current == nil || had.Number > r.Edition.Number
		if !ahead && had == r.Edition {
			ahead = rotated || !r.revertedBy(local)
		}
		if !ahead || local.equal(r.Current) {
			return false
		}

		if unusable = f.usable(); unusable != nil {
			return false
		}
		if r.Current, r.Edition = local, had; had.Digest != local.digest() {
			r.Edition = edition{had.Number + 1, local.digest()}
		}

		for name, content := range local {
			if !r.knows(name, content) {
				r.Known = append(r.Known, contentID(name, content))
			}
		}

		return true
	})

	if f.agreed = nil; err != nil { // the next Follow compares again
		return err
	}
	if r.Current == nil {
		return unusable
	}
	if unusable != nil {
		f.Log.Error("cannot use the files in the data directory", "error", unusable.Error())
	}

	if !local.equal(r.Current) {
		if had == r.Edition {
			f.Log.Warn("files in the data directory were reverted or damaged; restoring them from the database")
		}
		if err := f.take(&r, local); err != nil {
			return fmt.Errorf("cannot update the shared files in the data directory: %w", err)
		}
	}

	if had != r.Edition {
		b, _ := json.Marshal(r.Edition) // cannot fail
		if err := durable.WriteFile(note, b, 0o600); err != nil {
			return err
		}
	}

	f.agreed = r.Current
	return nil
}

func (f *Files) usable() error {
	p, err := datadir.Load(f.Dir)
	if err == nil {
		_, err = datadir.Authority(f.Dir, p)
	}
	return err
}

// take writes the shared files to the directory. If a local file has content that was never published, take
// first saves it as NAME.replaced.
func (f *Files) take(r *filesRecord, local contents) (err error) {
	for _, name := range datadir.SharedFiles {
		path, old, current := filepath.Join(f.Dir, name), local[name], r.Current[name]
		if bytes.Equal(old, current) && (old == nil) == (current == nil) {
			continue
		}

		if old != nil && !r.knows(name, old) {
			f.Log.Warn("replacing a locally changed file with the version that the other replicas use", "kept_as", path+".replaced")
			if err := durable.WriteFile(path+".replaced", old, 0o600); err != nil {
				return err
			}
		}

		switch {
		case current == nil:
			err = durable.Remove(path)
		case filepath.Ext(name) == ".pem":
			err = durable.WriteFile(path, current, 0o644)
		default:
			err = durable.WriteFile(path, current, 0o600)
		}
		if err != nil {
			return err
		}

		f.Log.Info("updated a shared file from the database", "file", name)
	}

	if f.Taken != nil {
		f.Taken()
	}

	return nil
}

// Material wraps m, which manages the plane's URL or trust roots, so that its files stay in sync across
// replicas.
func (f *Files) Material(m rotation.SharedSetting) rotation.SharedSetting { return material{m, f} }

type material struct {
	rotation.SharedSetting
	files *Files
}

// Load implements rotation.SharedSetting. It syncs the local files from the database first, so that the rotation
// engine never adopts an outdated value.
func (m material) Load() (rotation.Holding, *rotation.Holding, func(), error) {
	if err := m.files.Follow(context.Background()); err != nil {
		return rotation.Holding{}, nil, nil, err
	}
	return m.SharedSetting.Load()
}

// Follow implements rotation.Follower.
func (m material) Follow(ctx context.Context, s rotation.State) error {
	err := m.files.Follow(ctx)
	if inner, ok := m.SharedSetting.(rotation.Follower); ok && err == nil {
		err = inner.Follow(ctx, s)
	}
	return err
}

// Erase implements rotation.SharedSetting. After erasing the old version locally, it publishes the changed files, so
// that they are in the database before the rotation ends.
func (m material) Erase(keep int64) error {
	m.files.mu.Lock()
	defer m.files.mu.Unlock()
	if err := m.SharedSetting.Erase(keep); err != nil {
		m.files.agreed = nil
		return err
	}
	return m.files.compare(context.Background(), true)
}
