package localstate

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"
)

// BatchDir is a private directory in a plane's state. Package batch defines its files.
type BatchDir struct {
	plane *Plane
	name  string
}

// BatchDirs are the directories in which package batch records the orders and files that this workstation submitted.
type BatchDirs struct{ Records, Tickets, Uploads BatchDir }

// BatchDirs returns the directories. Each exists only after its first write.
func (p *Plane) BatchDirs() BatchDirs {
	return BatchDirs{Records: BatchDir{p, "orders"}, Tickets: BatchDir{p, "order-tickets"}, Uploads: BatchDir{p, "uploads"}}
}

// Path returns the path of a file. It is empty if the plane has no state directory.
func (d BatchDir) Path(file string) string { return d.plane.filePath(d.name, file) }

// FileNames returns the names of the files, or nothing if the directory cannot be read.
func (d BatchDir) FileNames() (names []string) {
	files, _ := os.ReadDir(d.Path(""))
	for _, file := range files {
		names = append(names, file.Name())
	}
	return names
}

// Create creates the directory if it is missing.
func (d BatchDir) Create() error {
	_, err := d.plane.ensureSubdir(d.name)
	return err
}

// WriteJSON atomically replaces a file, creating the directory if needed.
func (d BatchDir) WriteJSON(file string, v any) error {
	if err := d.Create(); err != nil {
		return err
	}
	return writeJSON(d.Path(file), v)
}

// Prune applies these limits separately to a plane's Records and Tickets directories.
const (
	recordRetention = 30 * 24 * time.Hour // matches the plane's retention period for finished orders
	maxRecordFiles  = 10_000
	maxRecordBytes  = 32 << 20
)

// Prune deletes the records and tickets that have expired. If too many remain, it also deletes the oldest.
func (d BatchDirs) Prune(now time.Time) error {
	return errors.Join(d.Records.prune(now), d.Tickets.prune(now))
}

// copyFrom copies as many records and tickets as it can. It uses hard links, which are fast to create and preserve the
// modification times.
func (d BatchDirs) copyFrom(other BatchDirs) error {
	return errors.Join(d.Records.hardLinkFrom(other.Records), d.Tickets.hardLinkFrom(other.Tickets), d.Prune(time.Now()))
}

func (d BatchDir) prune(now time.Time) error {
	all, err := os.ReadDir(d.Path(""))
	if os.IsNotExist(err) {
		return nil
	}

	var files []fs.FileInfo
	for _, e := range all {
		if st, err := e.Info(); err == nil {
			files = append(files, st)
		}
	}

	slices.SortFunc(files, func(a, b fs.FileInfo) int {
		return cmp.Or(b.ModTime().Compare(a.ModTime()), cmp.Compare(a.Name(), b.Name()))
	})

	budget := int64(maxRecordBytes)
	for i, st := range files {
		budget -= st.Size()
		if i < maxRecordFiles && budget >= 0 && now.Sub(st.ModTime()) < recordRetention {
			continue
		}
		if rerr := os.Remove(d.Path(st.Name())); err == nil && !os.IsNotExist(rerr) {
			err = rerr
		}
	}

	return err
}

func (d BatchDir) hardLinkFrom(from BatchDir) error {
	all, err := os.ReadDir(from.Path(""))
	if os.IsNotExist(err) {
		return nil
	}

	if err := d.Create(); err != nil {
		return err
	}

	for _, e := range all {
		if lerr := os.Link(from.Path(e.Name()), d.Path(e.Name())); err == nil && !os.IsExist(lerr) {
			err = lerr
		}
	}

	return err
}
