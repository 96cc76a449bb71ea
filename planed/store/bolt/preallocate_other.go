//go:build !linux || portable

package bolt

import (
	"errors"
	"os"
)

// preallocate fails: only Linux can allocate space beyond the end of a file.
func preallocate(*os.File, int64, int64) error { return errors.ErrUnsupported }
