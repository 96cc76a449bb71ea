//go:build !portable

package plugin

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// copyToSealedMemfd copies the plugin to a sealed memory file.
func copyToSealedMemfd(src io.Reader, name string) (*execCopy, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, err
	}

	f := os.NewFile(uintptr(fd), name)
	sum, err := copyHashed(f, src)
	if err == nil {
		err = unix.Fchmod(fd, 0o500)
	}
	if err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}

	path := procFDPath(fd)
	if err == nil {
		err = unix.Access(path, unix.X_OK)
	}
	if err != nil {
		f.Close()
		return nil, err
	}

	return &execCopy{execPath: path, sha256: sum, memfd: f}, nil
}
