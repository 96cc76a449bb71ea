package sftpserver

import "golang.org/x/sys/unix"

// systemFields returns the fields of statvfs@openssh.com that each system reports in its own way.
func systemFields(st *unix.Statfs_t) (fragmentSize, flags, maxName uint64) {
	return uint64(st.Frsize), uint64(st.Flags) & (unix.ST_RDONLY | unix.ST_NOSUID), uint64(st.Namelen)
}
