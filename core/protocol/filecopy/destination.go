package filecopy

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// Destination is the target of a copy: an open parent directory and a name inside it. If the name is empty, the
// source's contents are copied directly into the directory.
type Destination struct {
	displayPath   string // the path of the copy, for messages
	parentDir     *os.File
	entryName     string
	mustBeDir     bool   // the path ended in a slash, so the copy must be a directory
	placementMode string // wire.TreeInside or wire.TreeNamed

	groupItemNames map[string]bool // the names in a group; nil for a single source
}

// MayHaveExistingFiles reports whether the copy may find files that it can skip.
func (d *Destination) MayHaveExistingFiles() bool {
	for name := range d.groupItemNames {
		if _, err := statAt(d.parentDir, name); err == nil {
			return true
		}
	}
	if d.entryName == "" {
		return d.groupItemNames == nil
	}

	_, err := statAt(d.parentDir, d.entryName)
	return err == nil
}

// Close closes the directory.
func (d *Destination) Close() error { return d.parentDir.Close() }

// IsInside reports whether the destination is inside the source. Copying a directory into
// itself would never end.
func (d *Destination) IsInside(s *Source) bool {
	sources := s.dirIdentities()
	if len(sources) == 0 {
		return false
	}

	at := d.parentDir
	defer func() {
		if at != d.parentDir {
			at.Close()
		}
	}()

	for last := (fileVersion{}); ; {
		st, err := statFile(at)
		if err != nil {
			return false
		}

		v := identityOf(st)
		if sources[v] {
			return true
		}
		if v == last { // the root directory is its own parent
			return false
		}

		last = v
		up, err := openDirAt(at, "..")
		if err != nil {
			return false
		}
		if at != d.parentDir {
			at.Close()
		}

		at = up
	}
}

// PlacementMode reports how OpenDestination interpreted the path: wire.TreeInside if the copy is stored inside
// the directory at this path, and wire.TreeNamed if the copy itself gets this path.
func (d *Destination) PlacementMode() string { return d.placementMode }

// DisplayPath returns the path of the copy, for messages.
func (d *Destination) DisplayPath() string { return d.displayPath }

// OpenDestination opens the destination of a copy, with the rules of cp(1):
//
//   - If the destination path is an existing directory, the copy is stored in it under the name of the
//     source (base). If base is not a file name, for example ".", the source's content goes directly into
//     the directory.
//   - If the destination path is a file or does not exist, the copy gets exactly this path. Symbolic
//     links are followed.
//
// The first attempt of a copy can create a directory at the destination path. Later attempts must still
// treat the path as the first one did, so they pass the value that Destination.PlacementMode returned then. The first
// attempt passes "".
func OpenDestination(t FS, at, base, as string) (*Destination, error) {
	st, err := t.Stat(at)
	switch {
	case err == nil && st.IsDir() && as != wire.TreeNamed:
		dir, err := openDirectory(t, at)
		if err != nil {
			return nil, err
		}

		d := &Destination{displayPath: strings.TrimRight(at, "/") + "/" + base, parentDir: dir, entryName: base, placementMode: wire.TreeInside}
		if base == "" || base == "." || base == ".." || base == "/" {
			d.entryName, d.displayPath = "", at
		} else if err := checkEntryName(1, base); err != nil {
			dir.Close()
			return nil, wire.NewRefusal(wire.CodeBadRequest, "%q is not a file name", base)
		}

		return d, nil
	case as == wire.TreeInside:
		return nil, wire.NewRefusal(wire.CodeNotADir, "%s is no longer a directory", at)
	case err == nil, errors.Is(err, fs.ErrNotExist):
	default:
		return nil, fileErrorRefusal(err, at)
	}

	at, err = followFinalSymlinks(t, at)
	if err != nil {
		return nil, fileErrorRefusal(err, at)
	}

	name, parent := path.Base(strings.TrimRight(at, "/")), "."
	if i := strings.LastIndexByte(strings.TrimRight(at, "/"), '/'); i >= 0 {
		parent = at[:i+1]
	}
	if checkEntryName(1, name) != nil {
		return nil, wire.NewRefusal(wire.CodeNotFound, "%s: no such directory", at)
	}

	dir, err := openDirectory(t, parent)
	if err != nil {
		return nil, err
	}

	return &Destination{displayPath: at, parentDir: dir, entryName: name, mustBeDir: strings.HasSuffix(at, "/"), placementMode: wire.TreeNamed}, nil
}

func openDirectory(t FS, at string) (*os.File, error) {
	dir, err := t.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fileErrorRefusal(err, at)
	}
	return dir, nil
}

// followFinalSymlinks follows the symbolic links in the last element of a path.
func followFinalSymlinks(t FS, at string) (string, error) {
	for range 40 { // Linux follows at most 40 symbolic links
		st, err := t.Lstat(strings.TrimRight(at, "/"))
		isNoLink := err == nil && st.Mode()&fs.ModeSymlink == 0
		if errors.Is(err, fs.ErrNotExist) || isNoLink {
			return at, nil
		}
		if err != nil {
			return at, err
		}

		to, err := t.Readlink(strings.TrimRight(at, "/"))
		if err != nil {
			return at, err
		}

		if !strings.HasPrefix(to, "/") {
			dir := "."
			if i := strings.LastIndexByte(strings.TrimRight(at, "/"), '/'); i >= 0 {
				dir = at[:i+1]
			}
			to = strings.TrimRight(dir, "/") + "/" + to
		}
		at = to
	}

	return at, unix.ELOOP
}
