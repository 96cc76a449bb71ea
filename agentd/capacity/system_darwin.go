package capacity

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"
)

func loadAverage() (float64, error) {
	// The value is a struct loadavg: three 32-bit numbers, padding, and a 64-bit scale.
	b, err := unix.SysctlRaw("vm.loadavg")
	if err != nil {
		return 0, err
	}
	if len(b) < 24 {
		return 0, errors.New("vm.loadavg is too short")
	}
	return float64(binary.NativeEndian.Uint32(b[4:])) / float64(max(1, binary.NativeEndian.Uint64(b[16:]))), nil
}

func freeMemory() (int64, error) {
	percent, err := unix.SysctlUint32("kern.memorystatus_level")
	if err != nil {
		return 0, err
	}
	total, err := unix.SysctlUint64("hw.memsize")
	return int64(total/100) * int64(percent), err
}
