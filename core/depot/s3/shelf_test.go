package s3

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
)

// listingStore keeps the header of each object, and lists two keys on a page. It checks no signature.
type listingStore struct {
	mu      sync.Mutex
	objects map[string]http.Header
	expires string // the prefix of its lifecycle rule, or ""
}

func (s *listingStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	key := strings.TrimPrefix(r.URL.Path, "/bucket/")
	if s.expires != "" && strings.HasPrefix(key, s.expires) {
		w.Header().Set("X-Amz-Expiration", `expiry-date="Fri, 01 Jan 2027 00:00:00 GMT", rule-id="fleet"`)
	}

	switch header, has := s.objects[key]; {
	case key == "":
		s.list(w, r.FormValue("prefix"), r.FormValue("continuation-token"))
	case r.Method == http.MethodPut:
		s.objects[key] = http.Header{headerUntil: r.Header.Values(headerUntil)}
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
	case has:
		maps.Copy(w.Header(), header)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func (s *listingStore) list(w io.Writer, prefix, after string) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(s.objects)), func(key string) bool { return key <= after || !strings.HasPrefix(key, prefix) })
	fmt.Fprint(w, "<ListBucketResult>")
	if len(keys) > 2 {
		keys = keys[:2]
		fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", keys[1])
	}
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func wantNames(t *testing.T, shelf depot.Shelf, want ...string) {
	t.Helper()
	items, err := shelf.List(t.Context(), "")
	must(t, err)
	var names []string
	for _, item := range items {
		names = append(names, item.Name)
	}
	if !slices.Equal(names, want) {
		t.Errorf("want %q, got %q", want, names)
	}
}

func TestListingHasAllPages(t *testing.T) {
	shelf := openBehindTLS(t, &listingStore{objects: map[string]http.Header{}}, "bucket").Shelf("team")
	names := []string{"a", "b", "c", "d", "e"}
	for _, name := range names {
		must(t, shelf.Put(t.Context(), nil, name, []byte("x"), time.Now().Add(time.Hour)))
	}
	wantNames(t, shelf, names...)
}

func TestFolderMarkerDoesNotKeepExpiredObjects(t *testing.T) {
	folder := "fleet-kept/" + depot.ShelfID("team") + "/" + expiryMarkerDir
	shelf := openBehindTLS(t, &listingStore{objects: map[string]http.Header{folder: nil}}, "bucket").Shelf("team")
	must(t, shelf.Put(t.Context(), nil, "expired", []byte("x"), time.Now().Add(-time.Hour)))
	must(t, shelf.Put(t.Context(), nil, "later", []byte("x"), time.Now().Add(time.Hour)))
	wantNames(t, shelf, "later")
}

func TestShelfRefusesToKeepWhatLifecycleRuleRemoves(t *testing.T) {
	for name, c := range map[string]struct{ prefix, rule, hint string }{
		"rule with its slash": {"fleet", "fleet/", ""},
		"rule without slash":  {"fleet", "fleet", "limit the rule to the prefix fleet/"},
		"prefix with a dash":  {"-fleet", "-fleet", "limit the rule to the prefix -fleet/"},
		"whole bucket":        {"", "", "choose the bucket again with a prefix"},
	} {
		b := openBehindTLS(t, &listingStore{objects: map[string]http.Header{}, expires: c.rule}, "bucket")
		b.location.Prefix = c.prefix
		for range 2 { // the second attempt finds the object of the first one
			err := b.Shelf("team").Put(t.Context(), nil, "version", []byte("x"), time.Time{})
			if (err == nil) != (c.hint == "") || err != nil && !strings.Contains(fault.Of(err).Hint, c.hint) {
				t.Errorf("%s: want the hint %q, got %v", name, c.hint, err)
			}
		}
	}
}

func FuzzListing(f *testing.F) {
	key := "<Contents><Key>fleet-kept/" + depot.ShelfID("team") + "/"
	f.Add("<ListBucketResult>" + key + "a/b</Key></Contents>" + key + "a/../b</Key></Contents></ListBucketResult>")
	f.Add("<ListBucketResult>" + key + "b</Key></Contents></ListBucketResult>")
	f.Add("<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>again</NextContinuationToken></ListBucketResult>")
	f.Add("<html>")
	var keysResult atomic.Pointer[string]
	shelf := openBehindTLS(f, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, *keysResult.Load()) }), "bucket").Shelf("team")

	f.Fuzz(func(t *testing.T, text string) {
		keysResult.Store(&text)
		items, _ := shelf.List(t.Context(), "a/")
		for _, item := range items {
			if !strings.HasPrefix(item.Name, "a/") || depot.CheckShelfName(item.Name) != nil {
				t.Errorf("the listing has %q", item.Name)
			}
		}
	})
}
