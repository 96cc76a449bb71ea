package wire

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"testing"
)

func TestFullListOfHeldFilesFitsOrderAndMissesNothing(t *testing.T) { // R62
	var files []HeldFile
	for i := range MaxHeldFiles {
		files = append(files, HeldFile{fmt.Sprint("old", i), 1, FileTime{ModTime: int64(i)}})
	}
	held := NewHeldFiles(files, math.MaxInt64)
	for i := range MaxHeldStarts {
		held.Starts[NameDigest(fmt.Sprint(i))] = FileStart{Size: math.MaxInt64, SHA256: make([]byte, 32)}
	}

	for _, f := range files {
		if !held.Has(f) {
			t.Fatalf("%s is not listed", f.Name)
		}
		if held.Has(HeldFile{"new-" + f.Name, 1, f.FileTime}) || held.Has(HeldFile{f.Name, 2, f.FileTime}) || held.Has(HeldFile{f.Name, 1, FileTime{ModTime: -1}}) {
			t.Fatalf("a new or changed %s passes for a held file", f.Name)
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
	// The start of the hash of 'salt 3 -5 7 true ', and then of 'salt 3 -5 7 true data/a'.
	hash, _ := hex.DecodeString("016f5cb0c6519a4c")
	held := HeldFiles{Salt: "salt", Hashes: hash, ByContent: true}
	if !held.Has(HeldFile{"data/a", 3, FileTime{-5, 7, true}}) || held.CountAlike(HeldFile{"data/b", 3, FileTime{-5, 7, true}}) != 1 {
		t.Error("the file is not found by content")
	}
}
