//go:build !linux || portable

package outputspool

import "os"

// reserve does nothing: only Linux can allocate space beyond the end of a file.
func reserve(*os.File, int64) {}
