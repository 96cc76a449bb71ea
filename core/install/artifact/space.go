package artifact

import "fleet.example/fleet/core/fault"

// The free space and inodes that an install needs. They cover the archive, two unpacked copies and a safety
// margin.
const (
	minFreeKiB    = 96 << 10
	minFreeInodes = 100
)

// CheckSpace returns an error if the file system of dir is too full for an install. A negative amount means unknown.
func CheckSpace(dir string, freeKiB, freeInodes int64) error {
	switch {
	case freeKiB >= 0 && freeKiB < minFreeKiB:
		return fault.New(fault.Refused, "no_space", "%s has %d MiB free, but an install needs %d MiB", dir, freeKiB>>10, minFreeKiB>>10).
			WithHint("free some space there")
	case freeInodes >= 0 && freeInodes < minFreeInodes:
		return fault.New(fault.Refused, "no_inodes", "%s has space for %d more files, but an install needs %d", dir, freeInodes, minFreeInodes).
			WithHint("remove some files there")
	}
	return nil
}
