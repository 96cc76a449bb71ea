package sshconfig

import "syscall"

// changed returns the inode's change time, in nanoseconds.
func changed(st *syscall.Stat_t) int64 { return st.Ctimespec.Nano() }
