// Package shelftest is the conformance suite of depot.Shelf, which each kind of depot runs. It knows none of them.
package shelftest

import (
	"bytes"
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

// Run checks the shelves of a depot that has space for 5 MiB. The client must reach the URL of the reservation's grants.
func Run(t *testing.T, storage depot.Storage, reservation depot.Reservation, client *depot.Client) {
	t.Helper()
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	shelf := storage.Shelf(rand.Text())
	wantNames := func(prefix string, want ...string) {
		t.Helper()
		items, err := shelf.List(ctx, prefix)
		must(err)

		var names []string
		for _, item := range items {
			names = append(names, item.Name)
			if item.Size == 0 || item.StoredAt.IsZero() {
				t.Errorf("the listing lacks size or time: %+v", item)
			}
		}

		if !slices.Equal(names, want) {
			t.Errorf("under %q: want %q, got %q", prefix, want, names)
		}
	}

	wantNames("")
	large := make([]byte, depot.FilesPieceBytes)
	rand.Read(large)
	must(shelf.Put(ctx, reservation, "a/b/files.0", large, time.Time{}))
	must(shelf.Put(ctx, reservation, "a.b", []byte("first"), time.Now().Add(time.Hour)))
	must(shelf.Put(ctx, reservation, "a.b", []byte("second"), time.Time{}))
	if data, err := shelf.Get(ctx, "a.b"); string(data) != "first" {
		t.Errorf("want the first content, got %q, %v", data, err)
	}

	wantNames("", "a.b", "a/b/files.0")
	wantNames("a/", "a/b/files.0")
	wantNames("a/b/fi", "a/b/files.0")
	objectURL, err := shelf.ObjectURL(reservation, "a/b/files.0")
	must(err)
	if data, err := client.Download(ctx, objectURL); !bytes.Equal(data, large) {
		t.Errorf("the link returns %d other bytes: %v", len(data), err)
	}

	if _, err := storage.Shelf(rand.Text()).Get(ctx, "a.b"); !errors.Is(err, depot.ErrObjectNotFound) {
		t.Errorf("want nothing on the shelf of another team, got %v", err)
	}

	for _, name := range []string{"", "A", "a//b", "../a", "a/.b", "a?b", "1/2/3/4/5/6/7"} {
		if shelf.Put(ctx, reservation, name, []byte("x"), time.Time{}) == nil {
			t.Errorf("%q has passed as a name", name)
		}
	}

	past := time.Now().Add(-time.Hour)
	must(shelf.Put(ctx, reservation, "x/again", []byte("x"), past))
	must(shelf.Delete(ctx, reservation, "x/again"))
	must(shelf.Put(ctx, reservation, "x/again", []byte("x"), time.Time{}))
	must(shelf.Put(ctx, reservation, "x/expired", []byte("x"), past))
	must(shelf.Put(ctx, reservation, "x/later", []byte("x"), time.Now().Add(time.Hour)))
	wantNames("x/", "x/again", "x/later")

	must(shelf.Delete(ctx, reservation, "a/b/files.0"))
	must(shelf.Delete(ctx, reservation, "a/b/files.0"))
	wantNames("a", "a.b")

	must(shelf.Put(ctx, reservation, "x/deeper/1", []byte("x"), time.Time{}))
	var read []string
	must(depot.ReadMany(ctx, shelf, []string{"a", "a.b", "none/", "x/", "x/later"}, func(item depot.ShelfItem, data []byte) {
		read = append(read, item.Name+"="+string(data))
	}))
	slices.Sort(read)
	if want := []string{"a.b=first", "x/again=x", "x/later=x"}; !slices.Equal(read, want) {
		t.Errorf("want %q, got %q", want, read)
	}
	if depot.DeleteMany(ctx, shelf, reservation, []string{"x/"}) == nil {
		t.Error("a directory has passed as a name")
	}
	must(depot.DeleteMany(ctx, shelf, reservation, []string{"x/again", "a", "x/deeper/1"}))
	wantNames("", "a.b", "x/later")
}
