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

	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

const recordFiles = "files"

// Files keeps plane.json and the files of the certificate authority equal on all replicas.
//
// The record has the current files. Each directory notes which edition of them it last had. A directory
// that differs from the record replaces the record in two cases: it had the current edition and was then
// changed, or it had a later edition than a restored database has. A change that brings back a former
// content does not count, because an old deployment looks like that. In all other cases, the directory
// takes the files of the record. It notes the edition last, so the next start repeats interrupted work.
type Files struct {
	Board *Board
	Dir   string
	Log   hclog.Logger
	// Taken is called after the files in Dir were replaced. It can be nil.
	Taken func()

	mu     sync.Mutex
	agreed contents // the last files that both Dir and the record had; nil while they must be compared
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
	Known   []string `json:"known"` // see contentID
}

func contentID(name string, content []byte) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(append([]byte(name+"\n"), content...)))
}

func (r *filesRecord) knows(name string, content []byte) bool {
	return slices.Contains(r.Known, contentID(name, content))
}

// revertedBy reports whether a local file has a former content. FileRoots is exempt, so that a person can
// always withdraw trust.
func (r *filesRecord) revertedBy(local contents) bool {
	for name, b := range local {
		if name != datadir.FileRoots && !bytes.Equal(b, r.Current[name]) && (r.knows(name, b) || precedes(b, r.Current[name])) {
			return true
		}
	}
	return false
}

// precedes reports whether a certificate or a plane.json shows by itself that it is older than the current
// one. After a restore, the record no longer knows the former contents.
func precedes(local, current []byte) bool {
	if a, err := ca.DecodeCert(local); err == nil {
		b, err := ca.DecodeCert(current)
		return err == nil && a.NotBefore.Before(b.NotBefore)
	}
	var a, b datadir.Plane
	return json.Unmarshal(local, &a) == nil && json.Unmarshal(current, &b) == nil && slices.Contains(b.Former, a.URL) && !slices.Contains(a.Former, b.URL)
}

// Follow takes the files if another replica has changed them.
func (f *Files) Follow(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r, err := Update(store.Urgent(ctx), f.Board, recordFiles, func(*filesRecord) bool { return false })
	if err != nil || f.agreed != nil && f.agreed.equal(r.Current) {
		return err
	}
	return f.compare(ctx, false)
}

// Offer gives the files in the directory to all replicas, or replaces them if they are outdated. Call
// it at the start, and after a person has changed them.
func (f *Files) Offer(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.compare(ctx, false)
}

// compare makes the directory and the record equal. rotated says that a rotation has just changed the
// files. Only a rotation can bring a former content back.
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
		had = edition{} // the directory then takes the files
	}
	var unusable error
	r, err := Update(store.Urgent(ctx), f.Board, recordFiles, func(r *filesRecord) bool {
		ahead := r.Current == nil || had.Number > r.Edition.Number || had == r.Edition && (rotated || !r.revertedBy(local))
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
			f.Log.Warn("files in the data directory were set back or damaged; replacing them with the files of the plane")
		}
		if err := f.take(&r, local); err != nil {
			return fmt.Errorf("cannot take the files of the other replicas: %w", err)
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

// take writes the files of the record. It keeps a copy of each content that the plane never had.
func (f *Files) take(r *filesRecord, local contents) (err error) {
	for _, name := range datadir.SharedFiles {
		path, old, current := filepath.Join(f.Dir, name), local[name], r.Current[name]
		if bytes.Equal(old, current) && (old == nil) == (current == nil) {
			continue
		}
		if old != nil && !r.knows(name, old) {
			f.Log.Warn("a changed file does not fit the files of the other replicas", "kept_as", path+".replaced")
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
		f.Log.Info("took a file from the other replicas", "file", name)
	}
	if f.Taken != nil {
		f.Taken()
	}
	return nil
}

// Material returns a material that is kept in these files, for the use by a replica.
func (f *Files) Material(m rotation.Material) rotation.Material { return material{m, f} }

type material struct {
	rotation.Material
	files *Files
}

// Load first takes the current files, so that the engine never adopts an outdated one.
func (m material) Load() (rotation.Holding, *rotation.Holding, func(), error) {
	if err := m.files.Follow(context.Background()); err != nil {
		return rotation.Holding{}, nil, nil, err
	}
	return m.Material.Load()
}

// Follow implements rotation.Follower.
func (m material) Follow(ctx context.Context, s rotation.State) error {
	err := m.files.Follow(ctx)
	if inner, ok := m.Material.(rotation.Follower); ok && err == nil {
		err = inner.Follow(ctx, s)
	}
	return err
}

// Erase shares the changed files, so the record has them before the rotation ends.
func (m material) Erase(keep int64) error {
	m.files.mu.Lock()
	defer m.files.mu.Unlock()
	if err := m.Material.Erase(keep); err != nil {
		m.files.agreed = nil
		return err
	}
	return m.files.compare(context.Background(), true)
}
