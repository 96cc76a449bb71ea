//go:build !portable

package filecopy

// sparseSize is too large to read, so a test passes only if the sender skips holes.
const sparseSize = 1 << 34
