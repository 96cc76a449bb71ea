package order

import (
	"os"
	"path/filepath"
	"testing"
)

func TestJournalFileIsPrivate(t *testing.T) { // R37
	d := DiskFile(filepath.Join(t.TempDir(), "orders"))
	for i, write := range []func([]byte) error{d.Create, d.Replace, d.ReplaceUsingReserve} {
		if err := write([]byte("key")); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(string(d)); err != nil || info.Mode() != 0o600 {
			t.Errorf("write %d: got %v, error %v", i, info, err)
		}
	}
}
