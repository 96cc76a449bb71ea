//go:build !portable

package statebackup

import "golang.org/x/sys/unix"

// birthTime returns when the file was created, in nanoseconds since 1970, or 0 if the file system does not say.
func birthTime(file string) int64 {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, file, 0, unix.STATX_BTIME, &st) != nil || st.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return st.Btime.Sec*1e9 + int64(st.Btime.Nsec)
}
