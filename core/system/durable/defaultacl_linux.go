//go:build !portable

package durable

import (
	"encoding/binary"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// The layout and the tags of a POSIX ACL in an extended attribute, from linux/posix_acl_xattr.h.
const (
	aclHeaderBytes, aclEntryBytes = 4, 8

	aclOwner, aclGroup, aclMask, aclOther = 0x01, 0x04, 0x10, 0x20
)

// CreationMask returns the permissions that open(2) and mkdir(2) would withhold from a new entry of dir, for a process with
// this umask. A default ACL replaces the umask; see acl(5).
func CreationMask(dir *os.File, umask fs.FileMode) fs.FileMode {
	const attribute = "system.posix_acl_default"
	size, err := unix.Fgetxattr(int(dir.Fd()), attribute, nil)
	if err != nil {
		return umask
	}

	acl := make([]byte, size)
	if size, err = unix.Fgetxattr(int(dir.Fd()), attribute, acl); err != nil || size <= aclHeaderBytes {
		return umask
	}

	allowed := map[uint16]fs.FileMode{}
	for entry := range slices.Chunk(acl[aclHeaderBytes:size], aclEntryBytes) {
		if len(entry) == aclEntryBytes {
			allowed[binary.LittleEndian.Uint16(entry)] = fs.FileMode(entry[2] & 7)
		}
	}

	group, hasMask := allowed[aclMask]
	if !hasMask {
		group = allowed[aclGroup]
	}
	return fs.ModePerm &^ (allowed[aclOwner]<<6 | group<<3 | allowed[aclOther])
}
