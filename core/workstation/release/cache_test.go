package release

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

func TestCacheNeverAddsToWhatDepotLists(t *testing.T) { // R53
	at := time.Unix(1e9, 0)
	version := header{Kind: kindVersion, Release: "till", Number: 1}.objectOf([]byte("one"), "key")
	index := header{Kind: kindIndex, Release: "till", Number: 1}.objectOf([]byte("two"), "key")
	listing := map[string]depot.ShelfItem{version.name: {Size: 3, At: at}, index.name: {Size: 3, At: at}}
	intact := cachedDocument{File: []byte("one"), Signer: "key", At: at}
	for name, c := range map[string]struct {
		cached         cachedDocument
		listed         []object
		valid, lacking int
	}{
		"unchanged":         {intact, []object{version}, 1, 0},
		"lost by the depot": {intact, nil, 0, 0},
		"new index":         {intact, []object{version, index}, 0, 2},
		"stored again":      {cachedDocument{File: []byte("one"), Signer: "key", At: at.Add(-time.Hour)}, []object{version}, 0, 1},
		"damaged copy":      {cachedDocument{File: []byte("ohe"), Signer: "key", At: at}, []object{version}, 0, 1},
		"other signer":      {cachedDocument{File: []byte("one"), Signer: "other", At: at}, []object{version}, 0, 1},
	} {
		valid, lacking := documentCache{version.name: c.cached}.match(c.listed, listing)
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
