package orderspec

import (
	"archive/tar"
	"bytes"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestNearMissIsNamed(t *testing.T) {
	for name, want := range map[string]bool{"K-1": true, "k-1.txt": true, "k_1": true, "k-10": false} {
		if got := SimilarFileNameHint("k-1", []string{"other", name}); strings.Contains(got, name) != want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func FuzzEntryFiles(f *testing.F) {
	var seed bytes.Buffer
	w := tar.NewWriter(&seed)
	w.WriteHeader(&tar.Header{Name: "secrets", Size: 3})
	w.Write([]byte("one"))
	w.Close()
	f.Add(seed.Bytes())

	f.Fuzz(func(t *testing.T, archive []byte) {
		files, _ := readEntryArchive(archive)
		size := 0
		for _, file := range files {
			size += len(file.content)
		}
		if size > wire.MaxPerMachineFileBytes {
			t.Errorf("the entry takes %d bytes", size)
		}
	})
}
