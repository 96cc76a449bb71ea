//go:build !linux || portable

package filecopy

// forEachSparseSpan reports every block as data. SEEK_DATA on macOS can skip data that is not flushed yet, which is why
// gnulib disables it there. The receiver still turns zeros into holes.
func (*outgoingFile) forEachSparseSpan(count int64, each func(hole bool, first, count int64) error) error {
	return each(false, 0, count)
}
