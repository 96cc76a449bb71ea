package depot

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
)

// PathShelfObjects, followed by a ShelfID, reads (POST) or removes (DELETE) the objects that the body names, one on each line.
// The answer to a read has, for each object that exists, its ShelfItem as a line of JSON and then its bytes.
const PathShelfObjects = "/v1/shelf-objects/"

const (
	// MaxBulkNames is the number of names in one request for PathShelfObjects.
	MaxBulkNames = 20_000
	// maxParallelReads limits the requests to a depot that returns one object at a time.
	maxParallelReads = 16
)

// ReadMany calls visit() once for each named object that exists, in any sequence but never concurrently. A name that ends with
// a slash stands for the objects directly below it, and only those are sure to have Size and StoredAt. The built-in depot
// needs one request.
func ReadMany(ctx context.Context, shelf Shelf, names []string, visit func(ShelfItem, []byte)) error {
	r := &bulkRead{visit: visit, visited: map[string]bool{}}
	builtIn, isBuiltIn := shelf.(builtInShelf)
	if !isBuiltIn {
		return r.readIndividually(ctx, shelf, names)
	}
	for part := range slices.Chunk(names, MaxBulkNames) {
		if err := r.readInBulk(ctx, builtIn, part); err != nil {
			return err
		}
	}
	return nil
}

// bulkRead is one call of ReadMany.
type bulkRead struct {
	mu      sync.Mutex
	visit   func(ShelfItem, []byte)
	visited map[string]bool
}

func (r *bulkRead) visitOnce(item ShelfItem, data []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.visited[item.Name] {
		r.visited[item.Name] = true
		r.visit(item, data)
	}
}

// readInBulk asks for the rest again after a lost connection, for as long as each attempt brings a further object.
func (r *bulkRead) readInBulk(ctx context.Context, s builtInShelf, names []string) error {
	for {
		before := len(r.visited)
		answered := false
		err := s.pass.withAuthHeader(ctx, s.client, func(header http.Header) error {
			return s.client.doStreaming(ctx, s.bulkRequest(http.MethodPost, header, names), func(response *http.Response) error {
				answered = true
				return parseBulkResponse(response.Body, names, r.visitOnce)
			})
		})

		if isCutOff := answered && err != nil && ctx.Err() == nil; !isCutOff {
			return err
		}

		names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return r.visited[name] })
		if len(r.visited) > MaxShelfItems {
			return ErrBadListing
		}
		if len(r.visited) == before { // Get can continue in the middle of an object
			return r.readIndividually(ctx, s, names)
		}
	}
}

func (s builtInShelf) bulkRequest(method string, header http.Header, names []string) request {
	body := []byte(strings.Join(names, "\n"))
	return request{method: method, path: PathShelfObjects + s.id, header: header, bodyParts: [][]byte{body}, maxResponseBytes: maxShortResponseBytes}
}

// parseBulkResponse parses the answer to a read of these names.
func parseBulkResponse(answer io.Reader, names []string, visit func(ShelfItem, []byte)) error {
	asked := map[string]bool{}
	for _, name := range names {
		asked[name] = true
	}

	lines := bufio.NewReader(answer) // its buffer limits a line
	for range MaxShelfItems {
		line, err := lines.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		}
		if err != nil {
			return err
		}

		var item ShelfItem
		if json.Unmarshal(line, &item) != nil || CheckShelfName(item.Name) != nil || item.Size < 0 || item.Size > MaxObjectBytes {
			return ErrBadListing
		}
		if !asked[item.Name] && !asked[ShelfDir(item.Name)] {
			return ErrBadListing
		}

		data := make([]byte, item.Size)
		if _, err := io.ReadFull(lines, data); err != nil {
			return err
		}
		visit(item, data)
	}

	return ErrBadListing
}

// ShelfDir returns a name up to and including its last slash.
func ShelfDir(name string) string {
	dir, _ := path.Split(name)
	return dir
}

func (r *bulkRead) readIndividually(ctx context.Context, shelf Shelf, names []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelReads)
	for _, name := range names {
		group.Go(func() error { return r.readObjectOrDir(ctx, shelf, name) })
	}
	return group.Wait()
}

func (r *bulkRead) readObjectOrDir(ctx context.Context, shelf Shelf, name string) (err error) {
	items := []ShelfItem{{Name: name}}
	if strings.HasSuffix(name, "/") {
		if items, err = shelf.List(ctx, name); err != nil {
			return err
		}
		items = slices.DeleteFunc(items, func(item ShelfItem) bool { return ShelfDir(item.Name) != name })
	}

	for _, item := range items {
		data, err := shelf.Get(ctx, item.Name)
		if err == nil {
			r.visitOnce(item, data)
		} else if !errors.Is(err, ErrObjectNotFound) {
			return err
		}
	}

	return nil
}

// DeleteMany is Shelf.Delete for each name in turn, until one fails. The built-in depot needs one request. It skips the
// objects that the key may not delete, and then responds with status 403.
func DeleteMany(ctx context.Context, shelf Shelf, reservation Reservation, names []string) error {
	if builtIn, is := shelf.(builtInShelf); is {
		return builtIn.deleteInBulk(ctx, reservation, names)
	}
	for _, name := range names {
		if err := shelf.Delete(ctx, reservation, name); err != nil {
			return err
		}
	}
	return nil
}

func (s builtInShelf) deleteInBulk(ctx context.Context, reservation Reservation, names []string) error {
	token, err := s.writeToken(reservation)
	if err != nil {
		return err
	}

	for _, name := range names {
		if err := CheckShelfName(name); err != nil {
			return err
		}
	}

	header := http.Header{"Authorization": {"Bearer " + token}}
	for part := range slices.Chunk(names, MaxBulkNames) {
		if _, err := s.client.do(ctx, s.bulkRequest(http.MethodDelete, header, part)); err != nil {
			return err
		}
	}

	return nil
}
