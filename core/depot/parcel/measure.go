package parcel

import (
	"fmt"
	"io/fs"
	"path/filepath"
)

// Measure returns the bytes in the files that Packer.Add would pack for these paths, without reading them. The error wraps
// ErrTooLarge if they exceed the limits of an archive.
func Measure(paths []string) (size int64, _ error) {
	entries := 0
	count := func(_ string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		entries++
		if info.Mode().IsRegular() {
			size += info.Size()
		}
		if size > MaxBytes || entries > MaxEntries {
			return ErrTooLarge
		}
		return nil
	}
	for _, path := range paths {
		root, err := filepath.EvalSymlinks(path)
		if err == nil {
			err = filepath.Walk(root, count)
		}
		if err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
	}
	return size, nil
}
