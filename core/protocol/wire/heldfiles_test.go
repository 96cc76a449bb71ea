package wire

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"testing"
	"time"
)

type fakeFileInfo struct {
	fs.FileInfo
	size, modTime int64
}

func (f fakeFileInfo) Size() int64        { return f.size }
func (f fakeFileInfo) ModTime() time.Time { return time.Unix(f.modTime, 0) }

func TestFullListOfHeldFilesFitsOrderAndMissesNothing(t *testing.T) { // R62
	info := fakeFileInfo{size: 1}
	files := map[string]fs.FileInfo{}
	for i := range MaxHeldFiles {
		files[fmt.Sprint("old", i)] = info
	}
	held := NewHeldFiles(files, math.MaxInt64)
	for i := range MaxHeldStarts {
		held.Starts[NameDigest(fmt.Sprint(i))] = FileStart{Size: math.MaxInt64, SHA256: make([]byte, 32)}
	}

	for name := range files {
		if !held.Has(name, info) {
			t.Fatalf("%s is not listed", name)
		}
		if held.Has("new-"+name, info) || held.Has(name, fakeFileInfo{size: 2}) || held.Has(name, fakeFileInfo{size: 1, modTime: -1}) {
			t.Fatalf("a new or changed %s passes for a held file", name)
		}
	}

	const reserved = 64 << 10 // the signatures of 641 presigned PUTs take 27 KiB
	if text, _ := json.Marshal(held); len(text) > MaxOrderText-reserved {
		t.Errorf("the list takes %d bytes, want at most %d", len(text), MaxOrderText-reserved)
	}
	if NewHeldFiles(nil, 1).Salt == held.Salt {
		t.Error("two orders have the same salt")
	}
}

func TestHashOfHeldFileNeverChanges(t *testing.T) {
	// printf 'salt 3 -5 data/a' | sha256sum
	hash, _ := hex.DecodeString("fa7966385902e9c8")
	if held := (HeldFiles{Salt: "salt", Hashes: hash}); !held.Has("data/a", fakeFileInfo{size: 3, modTime: -5}) {
		t.Error("the file is not found")
	}
}
