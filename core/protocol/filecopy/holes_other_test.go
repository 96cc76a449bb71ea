//go:build !linux || portable

package filecopy

// sparseSize is small, because the sender reads every block.
const sparseSize = 1 << 26
