package tarfiles

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"testing"
)

func TestWalkVisitsOnlyPlainFilesInsideArchive(t *testing.T) { // R54
	for name, header := range map[string]tar.Header{
		"valid":     {Name: "a/b"},
		"parent":    {Name: "../b"},
		"absolute":  {Name: "/a/b"},
		"root":      {Name: "."},
		"symlink":   {Name: "a/b", Typeflag: tar.TypeSymlink, Linkname: "c"},
		"extension": {Name: "a/b", PAXRecords: map[string]string{"comment": "x"}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		if err := errors.Join(w.WriteHeader(&header), w.Close()); err != nil {
			t.Fatal(err)
		}
		if err := Walk(&archive, func(string, int64, io.Reader) error { return nil }); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
