package artifact

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"testing"
)

func TestUnpackComparesFilesWithManifest(t *testing.T) { // R3
	var archive bytes.Buffer
	packed := gzip.NewWriter(&archive)
	files := tar.NewWriter(packed)
	headerErr := files.WriteHeader(&tar.Header{Name: Agent, Size: 5})

	_, writeErr := io.WriteString(files, "agent")
	if err := errors.Join(headerErr, writeErr, files.Close(), packed.Close()); err != nil {
		t.Fatal(err)
	}

	for name, f := range map[string]File{
		"valid":         {Path: Agent, Size: 5, SHA256: ID([]byte("agent"))},
		"other name":    {Path: Shim, Size: 5, SHA256: ID([]byte("agent"))},
		"other content": {Path: Agent, Size: 5, SHA256: ID([]byte("other"))},
	} {
		a := &Artifact{Manifest: &Manifest{Files: []File{f}}, archiveBytes: archive.Bytes()}
		if _, err := a.UnpackInMemory(); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
