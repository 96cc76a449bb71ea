// Package tarfiles writes and reads tar archives that have only private, regular files. The parts of a server's backup have
// this form. The package must not know what the files mean.
package tarfiles

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/system/durable"
)

// maxNameLen is the maximum length of a name, in bytes.
const maxNameLen = 1024

// Add writes one file of exactly this size.
func Add(w *tar.Writer, name string, size int64, content io.Reader) error {
	if err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600}); err != nil {
		return err
	}
	_, err := io.CopyN(w, content, size)
	return err
}

// AddFile writes the file at a path. If that does not exist, it writes nothing, and its error wraps fs.ErrNotExist.
func AddFile(w *tar.Writer, name, path string) error {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}

	return Add(w, name, info.Size(), file)
}

// VisitFunc gets one file of an archive. It need not read the content.
type VisitFunc func(name string, size int64, content io.Reader) error

// Walk visits the files of an archive. It refuses links, devices, sparse files, and names that could leave a directory.
func Walk(archive io.Reader, visit VisitFunc) error {
	r := tar.NewReader(archive)
	for {
		header, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if !isSafeRegularFile(header) {
			return fmt.Errorf("%.80q is not a plain file within the archive", header.Name)
		}

		if err := visit(header.Name, header.Size, r); err != nil {
			return err
		}
	}
}

func isSafeRegularFile(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if key != "path" && key != "size" {
			return false
		}
	}
	return h.Typeflag == tar.TypeReg && fs.ValidPath(h.Name) && h.Name != "." && len(h.Name) <= maxNameLen
}

// WriteFileDurably writes a private file, which appears as a whole and durably. It creates the missing directories.
func WriteFileDurably(path string, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	file, err := durable.CreateTemp(filepath.Dir(path), filepath.Base(path))
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())

	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}

	return durable.Rename(file.Name(), path)
}
