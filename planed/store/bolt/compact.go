package bolt

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
)

const (
	// A copy is compacted if a tenth of it, and at least minFreeBytes, are free pages. Less is not worth a second copy on the disk.
	minFreeBytes = 1 << 20
	// compactGroup is how many bytes one transaction copies.
	compactGroup = 8 << 20
)

// compact removes the free pages, such as those of a pruned audit log, from a file that Store.Backup has written. The file keeps
// its inode. It stays as it is if it is damaged, or if the disk has no room for the result, because a large backup is better than
// none. After an error, the file is unusable.
func compact(path string) error {
	if new(pageCheck).validateClosedFile(path) != nil { // bbolt would panic
		return nil
	}

	compacted, err := os.CreateTemp(filepath.Dir(path), ".compact-*")
	if err != nil {
		return nil
	}
	defer compacted.Close()
	defer os.Remove(compacted.Name())

	size, err := compactInto(compacted.Name(), path)
	if err != nil || size == 0 {
		return nil
	}

	file, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}

	_, err = io.CopyN(file, compacted, size)
	return errors.Join(err, file.Close())
}

// compactInto returns the size of the result, or 0 if the source has too few free pages. It unlinks the target once that is
// open, so that a killed process leaves no copy.
func compactInto(target, source string) (size int64, _ error) {
	from, err := bbolt.Open(source, 0o600, &bbolt.Options{Timeout: time.Second, ReadOnly: true, PreLoadFreelist: true})
	if err != nil {
		return 0, err
	}
	defer from.Close()

	free := int64(from.Stats().FreePageN) * int64(from.Info().PageSize)
	if free < max(dbSize(from)/10, minFreeBytes) {
		return 0, nil
	}

	to, err := bbolt.Open(target, 0o600, &bbolt.Options{Timeout: time.Second, NoSync: true})
	if err != nil {
		return 0, err
	}
	defer to.Close()

	os.Remove(target)
	err = bbolt.Compact(to, from, compactGroup)
	return dbSize(to), err
}

// dbSize returns the number of bytes up to the last page of an open database.
func dbSize(db *bbolt.DB) (size int64) {
	db.View(func(t *bbolt.Tx) error {
		size = t.Size()
		return nil
	})
	return size
}
