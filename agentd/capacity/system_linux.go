package capacity

import (
	"bytes"
	"errors"
	"strconv"

	"golang.org/x/sys/unix"
)

func loadAverage() (float64, error) {
	var info unix.Sysinfo_t
	err := unix.Sysinfo(&info)
	return float64(info.Loads[1]) / (1 << unix.SI_LOAD_SHIFT), err
}

func freeMemory() (int64, error) {
	fd, err := unix.Open("/proc/meminfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)

	var head [256]byte // MemAvailable is the third line
	n, err := unix.Read(fd, head[:])
	if err != nil {
		return 0, err
	}

	_, rest, _ := bytes.Cut(head[:n], []byte("MemAvailable:"))
	number, _, ok := bytes.Cut(rest, []byte(" kB"))
	if !ok {
		return 0, errors.New("no MemAvailable in /proc/meminfo")
	}

	kib, err := strconv.ParseUint(string(bytes.TrimSpace(number)), 10, 53)
	return int64(kib) << 10, err
}
