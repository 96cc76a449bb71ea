package storage

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestCacheNeverAddsToWhatDepotLists(t *testing.T) { // R53
	at := time.Unix(1e9, 0)
	version := history.Header{Kind: history.KindVersion, Release: "till", Number: 1}.ObjectOf([]byte("one"), "key")
	index := history.Header{Kind: history.KindIndex, Release: "till", Number: 1}.ObjectOf([]byte("two"), "key")
	listing := map[string]depot.ShelfItem{version.Name: {Size: 3, StoredAt: at}, index.Name: {Size: 3, StoredAt: at}}

	intact := cachedDocument{SignedFile: []byte("one"), Signer: "key", ListedAt: at}
	for name, c := range map[string]struct {
		cached         cachedDocument
		listed         []history.Object
		valid, lacking int
	}{
		"unchanged":         {intact, []history.Object{version}, 1, 0},
		"lost by the depot": {intact, nil, 0, 0},
		"new index":         {intact, []history.Object{version, index}, 0, 2},
		"stored again":      {cachedDocument{SignedFile: []byte("one"), Signer: "key", ListedAt: at.Add(-time.Hour)}, []history.Object{version}, 0, 1},
		"damaged copy":      {cachedDocument{SignedFile: []byte("ohe"), Signer: "key", ListedAt: at}, []history.Object{version}, 0, 1},
		"other signer":      {cachedDocument{SignedFile: []byte("one"), Signer: "other", ListedAt: at}, []history.Object{version}, 0, 1},
	} {
		valid, lacking := documentCache{version.Name: c.cached}.splitCached(c.listed, listing)
		if len(valid) != c.valid || len(lacking) != c.lacking {
			t.Errorf("%s: %d copies count, and %d documents are downloaded", name, len(valid), len(lacking))
		}
	}
}

func TestCacheThatIsTooLargeIsIgnored(t *testing.T) {
	const text = `{"name": {"signer": "key"}}`
	path := filepath.Join(t.TempDir(), "till.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for limit, want := range map[int]int{len(text): 1, len(text) - 1: 0} {
		if cache := readCache(path, int64(limit)); len(cache) != want {
			t.Errorf("with a limit of %d bytes, the cache has %d documents", limit, len(cache))
		}
	}
}
