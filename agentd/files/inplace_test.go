package files

import (
	"crypto/sha256"
	"io"
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWriteInPlaceKeepsTheFile(t *testing.T) {
	f, dir := newFiles(t)
	writeFile(t, dir+"/x", "old content", 0o644)
	if err := os.Link(dir+"/x", dir+"/link"); err != nil {
		t.Fatal(err)
	}

	damaged := content("x", "damaged")
	damaged.OnConflict = wire.ConflictInPlace
	damaged.ExpectedSum = func() string { return "00" }
	if _, err := f.Write(damaged); code(err) != wire.CodeDamaged {
		t.Errorf("Write: got %v, want code wire.CodeDamaged", err)
	}

	checkContent(t, dir+"/x", "old content")
	whole := content("x", "new")
	whole.OnConflict = wire.ConflictInPlace
	if _, err := f.Write(whole); err != nil {
		t.Fatal(err)
	}
	checkContent(t, dir+"/link", "new")
}

func TestOnlyGrewTellsAppendingFromRewriting(t *testing.T) {
	f, dir := newFiles(t)
	writeFile(t, dir+"/x", "one", 0o644)
	file, before, err := f.Open("x")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	sum := sha256.Sum256([]byte("one"))
	for later, want := range map[string]bool{"one two": true, "two one": false, "on": false} {
		writeFile(t, dir+"/x", later, 0o644)
		if got := WasOnlyAppended(file, before, io.NewSectionReader(file, 0, 3), sum[:]); got != want {
			t.Errorf("%q: got %v", later, got)
		}
	}
}
