//go:build !linux || portable

package outputspool

import "os"

// preallocate does nothing: only Linux can allocate space beyond the end of a file.
func preallocate(*os.File, int64) {}
