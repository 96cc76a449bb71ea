package server

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

func FuzzNamedObjects(f *testing.F) { // R52
	for _, body := range []string{
		"", "\n", "a", "a\r\na\n", "dir/\ndir/one\ndir/", "dir/one\ndir/", "dir", "dir//", "dir/deep/", "/", "missing", "../other/a", "a\x00",
		strings.Repeat("a", 2*depot.MaxShelfNameBytes+1), strings.Repeat("a\n", depot.MaxBulkNames+1),
	} {
		f.Add(body, false)
		f.Add(body, true)
	}

	server := &Server{shelves: new(shelves), now: time.Now}
	for _, path := range []string{"other/a", "team/a", "team/ab", "team/dir/deep/one", "team/dir/one", "team/dir/two", "team2/a"} {
		server.shelves.sortedObjects = append(server.shelves.sortedObjects, objectMeta{Path: path})
	}

	f.Fuzz(func(t *testing.T, body string, deletes bool) {
		r := &http.Request{Method: http.MethodPost, Body: io.NopCloser(strings.NewReader(body))}
		if deletes {
			r.Method = http.MethodDelete
		}

		r.SetPathValue("id", "team")
		named, err := server.objectsNamedInBody(r)
		if err != nil && body == "a" {
			t.Fatalf("a plain name is refused: %v", err)
		}

		var got, want []string
		for _, l := range named {
			got = append(got, l.Path)
		}

		lines := strings.Fields(body)
		for _, l := range server.shelves.sortedObjects {
			name, onShelf := strings.CutPrefix(l.Path, "team/")
			byDirectory := !deletes && slices.Contains(lines, depot.ShelfDir(name))
			if err == nil && onShelf && (slices.Contains(lines, name) || byDirectory) {
				want = append(want, l.Path)
			}
		}

		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q, with the error %v", got, want, err)
		}
		if err == nil && len(lines) > depot.MaxBulkNames {
			t.Errorf("a request with %d names is accepted", len(lines))
		}
	})
}
