package replica

import (
	"bytes"
	"context"
	"crypto/sha256"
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
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
)

const recordFiles = "files"

// Files keeps plane.json and the files of the certificate authority equal on all replicas.
//
// The record has the current files, and a digest of every content that they ever had. A directory that
// differs from the record is either ahead or outdated. It is ahead only if none of its files has a former
// content, and if it lacks no file that another replica added. A directory that is ahead replaces the
// record. An outdated directory takes the files of the record. A crash in the middle of that leaves
// the directory outdated, so the next start repeats the work.
type Files struct {
	Board *Board
	Dir   string
	Log   hclog.Logger
	// Taken is called after the files in Dir were replaced. It can be nil.
	Taken func()

	mu     sync.Mutex
	agreed contents // the last files that both Dir and the record had; nil if unknown
}

// contents maps the name of each existing file to its content.
type contents map[string][]byte

func (c contents) equal(other contents) bool { return maps.EqualFunc(c, other, bytes.Equal) }

type filesRecord struct {
	Current contents `json:"current"`
	Known   []string `json:"known"` // see contentID
}

func contentID(name string, content []byte) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(append([]byte(name+"\n"), content...)))
}

func (r *filesRecord) knows(name string, content []byte) bool {
	return slices.Contains(r.Known, contentID(name, content))
}

// outdates reports whether the local files are older than the record.
func (r *filesRecord) outdates(local, agreed contents) bool {
	return slices.ContainsFunc(datadir.SharedFiles, func(name string) bool {
		if local[name] == nil {
			return r.Current[name] != nil && !agreed.equal(r.Current)
		}
		return !bytes.Equal(local[name], r.Current[name]) && r.knows(name, local[name])
	})
}

// Follow takes the files if another replica has changed them.
func (f *Files) Follow(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r, err := Update(ctx, f.Board, recordFiles, func(*filesRecord) bool { return false })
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
	var unusable error
	r, err := Update(ctx, f.Board, recordFiles, func(r *filesRecord) bool {
		if local.equal(r.Current) || r.outdates(local, f.agreed) && !(rotated && f.agreed.equal(r.Current)) {
			return false
		}
		if unusable = f.usable(); unusable != nil {
			return false
		}
		r.Current = local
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
		if err := f.take(&r, local); err != nil {
			return fmt.Errorf("cannot take the files of the other replicas: %w", err)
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
