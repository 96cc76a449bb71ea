package durable

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

func TestCachedParsesOnlyAfterChange(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.json")
	var cached CachedJSON[*int]
	read := func() *int {
		t.Helper()
		value, err := cached.Read(path)
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
	if read() != nil {
		t.Error("a missing file has content")
	}

	for want := range 10 { // versions of the same size, within one tick of the file system's clock
		text, _ := json.Marshal(want)
		if err := WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		first := read()
		if *first != want {
			t.Fatalf("got %d, want %d", *first, want)
		}
		if read() != first {
			t.Fatal("the unchanged file was parsed again")
		}
	}

	if err := os.Chmod(path, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := cached.Read(path); err == nil {
		t.Error("a file that others can change was accepted")
	}
}
