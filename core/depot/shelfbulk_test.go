package depot

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

func TestReadManyGetsAllFromInterruptedDepot(t *testing.T) {
	cutAfterOne := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		first, _, more := strings.Cut(string(body), "\n")
		fmt.Fprintf(w, "{\"name\":%q,\"size\":1}\n%[1]s", first)
		if more {
			io.WriteString(w, "{")
		}
	}

	for name, c := range map[string]struct {
		bulk    http.HandlerFunc
		singles int32
	}{"no progress": {func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{") }, 3}, "interrupted": {cutAfterOne, 0}} {
		t.Run(name, func(t *testing.T) {
			var singles atomic.Int32
			mux := http.NewServeMux()
			mux.Handle(PathShelfObjects, c.bulk)
			mux.HandleFunc(PathShelves, func(w http.ResponseWriter, r *http.Request) {
				singles.Add(1)
				io.WriteString(w, path.Base(r.URL.Path))
			})

			server := httptest.NewTLSServer(mux)
			defer server.Close()

			client := NewClient(server.URL, PinOf(server.Certificate()), Route{})
			defer client.Close()

			want := []string{"a", "b", "c"}
			var got []string
			err := ReadMany(t.Context(), BuiltIn{Client: client}.Shelf("team"), want, func(_ ShelfItem, data []byte) { got = append(got, string(data)) })

			slices.Sort(got)
			if err != nil || !slices.Equal(got, want) || singles.Load() != c.singles {
				t.Errorf("got %q with %d single requests: %v", got, singles.Load(), err)
			}
		})
	}
}

func FuzzReadObjects(f *testing.F) {
	for _, line := range []string{`{"name":"a","size":1}`, `{"name":"d/x","size":1}`,
		`{"name":"b","size":1}`, `{"name":"a","size":-1}`, `{"name":"a","size":99999999999}`} {
		f.Add(line + "\nx")
	}
	f.Fuzz(func(t *testing.T, answer string) {
		parseBulkResponse(strings.NewReader(answer), []string{"a", "d/"}, func(item ShelfItem, _ []byte) {
			if item.Name != "a" && !strings.HasPrefix(item.Name, "d/") {
				t.Errorf("nobody has asked for %q", item.Name)
			}
		})
	})
}
