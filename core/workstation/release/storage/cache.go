package storage

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
)

// Documents never change, so a workstation caches each version, verdict and index, and downloads and verifies it only
// once.
//
// The cache never brings back a document that the depot lost: a copy is used only while the depot lists that name with
// the same size and time. Invariant 4 of package release therefore holds as it would without a cache. Every command
// still checks the signers' rights, and encrypted parts stay encrypted on disk. A copy can hide that a listed document
// is corrupt on the depot's disk, so --accept-gap and each new index empty the cache.

// cacheDir is the directory, in the team's local state, that holds one documentCache file for each release.
const cacheDir = "release-documents"

// maxCacheBytes limits the file of one release. Ten versions a day that nobody prunes take several years to fill it.
const maxCacheBytes = 256 << 20

// documentCache has the documents of one release by their names.
type documentCache map[string]cachedDocument

// cachedDocument is a document whose signature is verified.
type cachedDocument struct {
	SignedFile []byte    `json:"file"`
	Signer     string    `json:"signer"`
	ListedAt   time.Time `json:"at"` // as in the listing; zero if this command has written the document

	justDownloaded bool // just downloaded and verified, as opposed to read from the cache file, which may be corrupt
}

// ReadCache holds what one command has already read and verified, so that reading a release a second time is cheap.
type ReadCache struct {
	cacheByRelease   map[string]documentCache // by release
	versions         map[history.Object]history.SignedDoc[history.VersionDoc]
	verdicts         map[history.Object]history.SignedDoc[history.VerdictDoc]
	indexes          map[history.Object]history.SignedDoc[history.IndexDoc]
	isResultVerified map[history.SignedResult]bool
	// isFirstJobRun is true for a job that has never read a release. It probably runs in a disposable container, so fleet
	// does not write a cache for it.
	isFirstJobRun bool
}

func newReadCache(client *batch.Client) ReadCache {
	known, _, _ := ReadSeenRevisions(client) // Shelf.Read reports the error
	return ReadCache{
		cacheByRelease:   map[string]documentCache{},
		versions:         map[history.Object]history.SignedDoc[history.VersionDoc]{},
		verdicts:         map[history.Object]history.SignedDoc[history.VerdictDoc]{},
		indexes:          map[history.Object]history.SignedDoc[history.IndexDoc]{},
		isResultVerified: map[history.SignedResult]bool{},
		isFirstJobRun:    client.Dirs.JobInvitation != nil && len(known) == 0,
	}
}

// matchesListing reports whether the cached copy can be used for an object that the depot lists: its size and time match the
// listing, and its content matches the digest in the name.
func (d cachedDocument) matchesListing(o history.Object, listed depot.ShelfItem) bool {
	hasListedTime := d.ListedAt.IsZero() || d.ListedAt.Equal(listed.StoredAt)
	if int64(len(d.SignedFile)) != listed.Size || !hasListedTime {
		return false
	}
	header := history.Header{Kind: o.Kind, Release: o.Release, Number: o.RevisionNumber}
	return d.justDownloaded || header.ObjectOf(d.SignedFile, d.Signer) == o
}

func isCacheable(o history.Object) bool {
	return o.Kind == history.KindVersion || o.Kind == history.KindVerdict || o.Kind == history.KindIndex
}

// splitCached splits the listed objects into those with a usable cached copy, and those that must be downloaded. If the depot
// has a new index, it discards all copies.
func (c documentCache) splitCached(objects []history.Object, listing map[string]depot.ShelfItem) (valid documentCache, lacking []history.Object) {
	for _, o := range objects {
		if _, known := c[o.Name]; o.Kind == history.KindIndex && !known {
			c = nil
		}
	}

	valid = documentCache{}
	for _, o := range objects {
		if d, known := c[o.Name]; known && d.matchesListing(o, listing[o.Name]) {
			d.ListedAt = listing[o.Name].StoredAt
			valid[o.Name] = d
		} else if isCacheable(o) {
			lacking = append(lacking, o)
		}
	}

	return valid, lacking
}

// loadDocuments loads the releases' listed documents into s.cacheByRelease, downloading those that are not cached in a single call.
func (s *Shelf) loadDocuments(ctx context.Context, releases []*history.Release) error {
	var lacking []history.Object
	for _, r := range releases {
		before := s.loadCache(r.Name)
		valid, rest := before.splitCached(r.AuthorizedObjects, s.listing)
		s.cacheByRelease[r.Name] = valid
		lacking = append(lacking, rest...)
		if changes := len(rest) > 0 || len(valid) < len(before); changes && !s.isFirstJobRun {
			defer s.saveCache(r.Name) // even after a failure, so that the next command need not download everything again
		}
	}

	return s.downloadEach(ctx, lacking, func(o history.Object, file teamlist.SignedFile) error {
		signer, err := file.VerifySignature()
		if err == nil {
			s.cacheByRelease[o.Release][o.Name] = cachedDocument{SignedFile: file, Signer: signer, ListedAt: s.listing[o.Name].StoredAt, justDownloaded: true}
		} else if o.Kind == history.KindIndex { // remember it, or splitCached would take it for a new index and empty the cache every time
			s.cacheByRelease[o.Release][o.Name] = cachedDocument{}
		}
		return err
	})
}

// downloadEach calls accept() for each object that still exists, and warns about those that accept() refuses.
func (s *Shelf) downloadEach(ctx context.Context, objects []history.Object, accept func(history.Object, teamlist.SignedFile) error) error {
	err := depot.ReadMany(ctx, s.Store, namesOfObjects(objects), func(item depot.ShelfItem, file []byte) {
		o, _ := history.ParseObject(item.Name) // it is one of the objects
		if err := accept(o, file); err != nil {
			s.warnInvalid(o, err)
		}
	})
	return localstate.WrapDepotError(err)
}

// parseCachedDocuments returns the parsed documents for objects that loadDocuments has read. It remembers them in "parsed", so
// that each is parsed only once.
func parseCachedDocuments[T history.Document](s *Shelf, objects []history.Object,
	parsed map[history.Object]history.SignedDoc[T]) (docs []history.SignedDoc[T]) {
	for _, o := range objects {
		cached, exists := s.cacheByRelease[o.Release][o.Name]
		if !exists || cached.Signer == "" {
			continue
		}

		if _, known := parsed[o]; !known {
			doc, err := parseDocument[T](s.Team.Chain.IdentityDigest, o, cached.SignedFile, cached.Signer)
			if err != nil {
				s.warnInvalid(o, err)
				continue
			}
			parsed[o] = doc
		}

		docs = append(docs, parsed[o])
	}

	return docs
}

func cachePath(client *batch.Client, release string) (string, error) {
	state, err := client.Dirs.TeamStateDir(client.Plane.Team().MemberList.TeamID)
	return filepath.Join(state, cacheDir, release+".json"), err
}

// loadCache returns nil if the cache is missing, damaged or too large.
func (s *Shelf) loadCache(release string) documentCache {
	cache, loaded := s.cacheByRelease[release]
	if loaded || s.Client.SkipsReleaseCache {
		return cache
	}
	path, err := cachePath(s.Client, release)
	if err != nil {
		return nil
	}
	return readCache(path, maxCacheBytes)
}

func readCache(path string, limit int64) (cache documentCache) {
	if !readJSON(path, limit, &cache) {
		return nil
	}
	return cache
}

// readJSON reports whether a file exists, is valid, and has at most "limit" bytes.
func readJSON[T documentCache | excerpt](path string, limit int64, into *T) bool {
	if info, err := os.Stat(path); err != nil || info.Size() > limit {
		return false
	}
	text, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(text, into) == nil
}

// saveCache writes a release's cached documents back to where they came from: its excerpt if one is in use, and
// otherwise its cache file.
func (s *Shelf) saveCache(release string) {
	if e := s.excerpts[release]; e != nil {
		e.Documents = s.cacheByRelease[release]
		saveCacheFile(s.Client, release+excerptSuffix, e)
		return
	}
	saveCacheFile(s.Client, release, s.cacheByRelease[release])
}

// saveCacheFile atomically replaces a cache file, and only logs a failure. It takes no lock, because if two commands race,
// either one's file is valid.
func saveCacheFile[T documentCache | *excerpt](client *batch.Client, name string, value T) {
	path, err := cachePath(client, name)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		text, _ := json.Marshal(value) // after a failure, the empty file counts as damaged
		err = durable.WriteFile(path, text, 0o600)
	}
	if err != nil {
		client.Progress.Verbosef("cannot cache the documents of %s: %v", name, err)
	}
}
