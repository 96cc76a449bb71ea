//go:build !portable

package durable

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// CopyXattrs copies a file's extended attributes (access control lists, labels and user attributes) to
// the file that will replace it. It skips attributes that the account is not allowed to set or that the
// file system does not support.
func CopyXattrs(from, to *os.File) {
	names := make([]byte, 64<<10) // XATTR_LIST_MAX
	n, err := unix.Flistxattr(int(from.Fd()), names)
	if err != nil {
		return
	}

	value := make([]byte, 64<<10) // XATTR_SIZE_MAX
	for name := range strings.SplitSeq(string(names[:n]), "\x00") {
		if name == "" || name == "security.capability" { // skip file capabilities, because they were granted only to the old content
			continue
		}
		if n, err := unix.Fgetxattr(int(from.Fd()), name, value); err == nil {
			unix.Fsetxattr(int(to.Fd()), name, value[:n], 0)
		}
	}
}
