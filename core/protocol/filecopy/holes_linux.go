//go:build !portable

package filecopy

import (
	"errors"

	"golang.org/x/sys/unix"
)

// forEachSparseSpan is Sender.forEachHoleOrDataSpan for a sparse file of count blocks.
func (o *outgoingFile) forEachSparseSpan(count int64, each func(hole bool, first, count int64) error) error {
	for at := int64(0); at < count; {
		data, err := unix.Seek(int(o.file.Fd()), at*BlockSize, unix.SEEK_DATA)
		switch {
		case errors.Is(err, unix.ENXIO):
			data = count * BlockSize
		case err != nil: // the file system does not report holes
			return each(false, at, count-at)
		}

		if first := min(data/BlockSize, count); first > at {
			if err := each(true, at, first-at); err != nil {
				return err
			}
			at = first
		}

		if at == count {
			return nil
		}

		hole, err := unix.Seek(int(o.file.Fd()), max(data, at*BlockSize), unix.SEEK_HOLE)
		if err != nil {
			return each(false, at, count-at)
		}

		next := min(max(blockCount(hole), at+1), count)
		if err := each(false, at, next-at); err != nil {
			return err
		}
		at = next
	}

	return nil
}
