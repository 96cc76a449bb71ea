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

const filesRecordName = "files"

// FileSyncer keeps plane.json and the CA files identical on all replicas.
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
type FileSyncer struct {
	Shared *SharedState
	Dir    string
	Log    hclog.Logger
	// OnUpdated, if not nil, is called after the files in Dir have been updated from the database.
	OnUpdated func()

	mu         sync.Mutex
	lastSynced fileContents // the files as of the last sync; nil forces a new comparison
}

// fileContents maps the name of each existing file to its content.
type fileContents map[string][]byte

func (c fileContents) equal(other fileContents) bool { return maps.EqualFunc(c, other, bytes.Equal) }

// edition identifies one set of files. It is the content of datadir.FileEdition.
type edition struct {
	Number int64  `json:"number"`
	Digest string `json:"digest"`
}

func (c fileContents) digest() string {
	b, _ := json.Marshal(c) // cannot fail, and sorts the names
	return contentID("", b)
}

type filesRecord struct {
	Edition         edition      `json:"edition"`
	CurrentFiles    fileContents `json:"current"`
	KnownContentIDs []string     `json:"known"` // the contentID of every file version published so far
}

func contentID(name string, content []byte) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(append([]byte(name+"\n"), content...)))
}

func (r *filesRecord) wasPublished(name string, content []byte) bool {
	return slices.Contains(r.KnownContentIDs, contentID(name, content))
}

// isRevertedBy reports whether a local file was reverted to earlier content. FileRoots is exempt, so that a
// person can always remove a trusted root.
func (r *filesRecord) isRevertedBy(local fileContents) bool {
	for name, b := range local {
		if name == datadir.FileRoots || bytes.Equal(b, r.CurrentFiles[name]) {
			continue
		}
		if r.wasPublished(name, b) || isOlderCopy(b, r.CurrentFiles[name]) {
			return true
		}
	}
	return false
}

// isOlderCopy reports whether a local certificate or plane.json is older than the shared copy, based on file
// contents alone. This is needed because restoring a backup loses the list of earlier versions.
func isOlderCopy(local, current []byte) bool {
	if a, err := ca.DecodeCert(local); err == nil {
		b, err := ca.DecodeCert(current)
		return err == nil && a.NotBefore.Before(b.NotBefore)
	}
	var a, b datadir.PlaneConfig
	return json.Unmarshal(local, &a) == nil && json.Unmarshal(current, &b) == nil &&
		slices.Contains(b.FormerURLs, a.URL) && !slices.Contains(a.FormerURLs, b.URL)
}

// Pull updates the local files if another replica has published a change.
func (f *FileSyncer) Pull(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r, err := Update(store.WithUrgency(ctx), f.Shared, filesRecordName, func(*filesRecord) bool { return false })
	if err != nil {
		return err
	}
	if f.lastSynced != nil && f.lastSynced.equal(r.CurrentFiles) {
		return nil
	}
	return f.sync(ctx, false)
}

// Publish publishes the local files to all replicas. If the local files are outdated, Publish replaces them with
// the shared ones instead. Call it at startup and after a person has changed a file.
func (f *FileSyncer) Publish(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sync(ctx, false)
}

// sync synchronizes the directory with the shared record. "rotated" is true if a rotation has just changed
// the files. Only a rotation may revert a file to earlier content.
func (f *FileSyncer) sync(ctx context.Context, rotated bool) error {
	local := fileContents{}
	for _, name := range datadir.ReplicaSharedFiles {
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
	r, err := Update(store.WithUrgency(ctx), f.Shared, filesRecordName, func(r *filesRecord) bool {
		ahead := r.CurrentFiles == nil || had.Number > r.Edition.Number
		if !ahead && had == r.Edition {
			ahead = rotated || !r.isRevertedBy(local)
		}
		if !ahead || local.equal(r.CurrentFiles) {
			return false
		}

		if unusable = f.validateLocalFiles(); unusable != nil {
			return false
		}
		if r.CurrentFiles, r.Edition = local, had; had.Digest != local.digest() {
			r.Edition = edition{had.Number + 1, local.digest()}
		}

		for name, content := range local {
			if !r.wasPublished(name, content) {
				r.KnownContentIDs = append(r.KnownContentIDs, contentID(name, content))
			}
		}

		return true
	})

	if f.lastSynced = nil; err != nil { // the next Pull compares again
		return err
	}
	if r.CurrentFiles == nil {
		return unusable
	}
	if unusable != nil {
		f.Log.Error("cannot use the files in the data directory", "error", unusable.Error())
	}

	if !local.equal(r.CurrentFiles) {
		if had == r.Edition {
			f.Log.Warn("files in the data directory were reverted or damaged; restoring them from the database")
		}
		if err := f.overwriteLocalFiles(&r, local); err != nil {
			return fmt.Errorf("cannot update the shared files in the data directory: %w", err)
		}
	}

	if had != r.Edition {
		b, _ := json.Marshal(r.Edition) // cannot fail
		if err := durable.WriteFile(note, b, 0o600); err != nil {
			return err
		}
	}

	f.lastSynced = r.CurrentFiles
	return nil
}

func (f *FileSyncer) validateLocalFiles() error {
	p, err := datadir.LoadPlaneConfig(f.Dir)
	if err == nil {
		_, err = datadir.LoadAuthority(f.Dir, p)
	}
	return err
}

// overwriteLocalFiles writes the shared files to the directory. If a local file has content that was never published, it
// first saves it as NAME.replaced.
func (f *FileSyncer) overwriteLocalFiles(r *filesRecord, local fileContents) (err error) {
	for _, name := range datadir.ReplicaSharedFiles {
		path, old, current := filepath.Join(f.Dir, name), local[name], r.CurrentFiles[name]
		if bytes.Equal(old, current) && (old == nil) == (current == nil) {
			continue
		}

		if old != nil && !r.wasPublished(name, old) {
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

	if f.OnUpdated != nil {
		f.OnUpdated()
	}

	return nil
}

// SyncedSetting wraps m, which manages the plane's URL or trust roots, so that its files stay in sync across
// replicas.
func (f *FileSyncer) SyncedSetting(m rotation.SharedSetting) rotation.SharedSetting {
	return syncedSetting{m, f}
}

type syncedSetting struct {
	rotation.SharedSetting
	files *FileSyncer
}

// ReadLocalValues implements rotation.SharedSetting. It syncs the local files from the database first, so that the rotation
// engine never adopts an outdated value.
func (setting syncedSetting) ReadLocalValues() (rotation.VersionDigest, *rotation.VersionDigest, func(), error) {
	if err := setting.files.Pull(context.Background()); err != nil {
		return rotation.VersionDigest{}, nil, nil, err
	}
	return setting.SharedSetting.ReadLocalValues()
}

// FetchRequiredValues implements rotation.Follower.
func (setting syncedSetting) FetchRequiredValues(ctx context.Context, s rotation.State) error {
	err := setting.files.Pull(ctx)
	if inner, ok := setting.SharedSetting.(rotation.Follower); ok && err == nil {
		err = inner.FetchRequiredValues(ctx, s)
	}
	return err
}

// EraseAllExcept implements rotation.SharedSetting. After erasing the old version locally, it publishes the changed files, so
// that they are in the database before the rotation ends.
func (setting syncedSetting) EraseAllExcept(keep int64) error {
	setting.files.mu.Lock()
	defer setting.files.mu.Unlock()
	if err := setting.SharedSetting.EraseAllExcept(keep); err != nil {
		setting.files.lastSynced = nil
		return err
	}
	return setting.files.sync(context.Background(), true)
}
