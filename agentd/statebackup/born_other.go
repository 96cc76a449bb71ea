//go:build !linux || portable

package statebackup

// birthTime returns 0. The file system of a Mac does not reuse inode numbers, so these are enough.
func birthTime(string) int64 { return 0 }
