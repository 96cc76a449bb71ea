package durable

import "io/fs"

// specialModeBits lists the setuid, setgid and sticky bits, whose values differ between fs.FileMode and chmod(2).
var specialModeBits = [...]struct {
	mode fs.FileMode
	bit  uint32
}{{fs.ModeSetuid, 0o4000}, {fs.ModeSetgid, 0o2000}, {fs.ModeSticky, 0o1000}}

// UnixPermissions converts an fs.FileMode to the twelve permission bits of chmod(2).
func UnixPermissions(m fs.FileMode) uint32 {
	p := uint32(m.Perm())
	for _, s := range specialModeBits {
		if m&s.mode != 0 {
			p |= s.bit
		}
	}
	return p
}

// FileMode converts chmod(2) permission bits to an fs.FileMode. It is the inverse of UnixPermissions.
func FileMode(p uint32) fs.FileMode {
	m := fs.FileMode(p & 0o777)
	for _, s := range specialModeBits {
		if p&s.bit != 0 {
			m |= s.mode
		}
	}
	return m
}

// AddsReaders reports whether the permission bits `got` let the group or others read a file, although `want` does not.
func AddsReaders(want, got uint32) bool { return got&^want&0o044 != 0 }
