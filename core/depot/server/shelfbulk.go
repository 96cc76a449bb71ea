package server

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"fleet.example/fleet/core/depot"
)

// objectsNamedInBody returns the objects that the body of a request for depot.PathShelfObjects names, each once. It keeps only
// names that exist, so an unauthenticated request needs no memory.
func (s *Server) objectsNamedInBody(r *http.Request) (named []objectMeta, _ error) {
	seen := map[string]bool{}
	lines := bufio.NewScanner(r.Body)
	lines.Buffer(nil, 2*depot.MaxShelfNameBytes)

	for count := 0; lines.Scan(); count++ {
		name := lines.Text()
		if r.Method != http.MethodDelete {
			name = strings.TrimSuffix(name, "/")
		}
		if count == depot.MaxBulkNames || depot.CheckShelfName(name) != nil {
			return nil, errNotValid
		}

		path := r.PathValue("id") + "/" + lines.Text()
		if seen[path] {
			continue
		}

		for _, l := range s.objectsAtPath(path) {
			isNamed := l.Path == path || depot.ShelfDir(l.Path) == path
			if !seen[l.Path] && isNamed {
				seen[l.Path] = true
				named = append(named, l)
			}
			seen[path] = true
		}
	}

	if lines.Err() != nil {
		return nil, errNotValid
	}

	return named, nil
}

// objectsAtPath returns the metadata of the object at a path, or of all objects below a path that ends with a slash.
func (s *Server) objectsAtPath(path string) []objectMeta {
	if strings.HasSuffix(path, "/") {
		return s.shelves.listAll(path, s.now())
	}
	if l, _ := s.shelves.firstWithPrefix(path, s.now()); l.Path == path {
		return []objectMeta{l}
	}
	return nil
}

func (s *Server) readManyFromShelf(w http.ResponseWriter, r *http.Request) error {
	if err := s.authorizeShelfRead(r); err != nil {
		return err
	}

	labels, err := s.objectsNamedInBody(r)
	if len(labels) == 0 {
		return err
	}

	s.unauthenticatedConns.markAuthenticated(r)
	w.Header().Set("Content-Type", "application/octet-stream")
	progress := newIdleDeadline(w)

	out := bufio.NewWriterSize(w, 32<<10)
	defer out.Flush()

	for _, l := range labels {
		if s.sendObject(out, progress, l) != nil {
			out.Flush()
			progress.controller.Flush()
			panic(http.ErrAbortHandler) // the client notices the cut, and learns the cause when it asks for this object alone
		}
	}

	return nil
}

// sendObject skips an object that was just removed.
func (s *Server) sendObject(out io.Writer, progress *idleDeadline, l objectMeta) error {
	file, content, err := s.shelves.open(l.Path, s.now())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	_, name, _ := strings.Cut(l.Path, "/")
	if err := json.NewEncoder(out).Encode(depot.ShelfItem{Name: name, Size: content.Size(), StoredAt: l.StoredAt}); err != nil {
		return err
	}

	_, err = io.CopyN(out, downloadReader{content, progress}, content.Size())
	return err
}

func (s *Server) deleteManyFromShelf(_ http.ResponseWriter, r *http.Request) error {
	if !isDigest(r.PathValue("id")) {
		return errNotValid
	}

	signer, full, err := s.authorizeShelfWrite(r)
	if err != nil {
		return err
	}

	labels, err := s.objectsNamedInBody(r)
	if err != nil {
		return err
	}

	var paths []string
	for _, l := range labels {
		paths = append(paths, l.Path)
	}

	return s.deleteAsSigner(signer, full, paths...)
}
