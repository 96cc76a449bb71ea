package plugin

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxPluginSize is the size limit for a plugin file, in bytes.
const maxPluginSize = 512 << 20

// execCopy is a private, executable copy of a plugin.
type execCopy struct {
	execPath string // the path to execute
	sha256   string
	memfd    *os.File // keeps an anonymous copy alive; nil if the copy is a file in a directory
}

// procFDPath returns the path of an open file. It is /proc/PID/fd/N rather than /proc/self/fd/N, so that a script's
// interpreter can open it too.
func procFDPath(fd int) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd) }

// dup returns another reference to an anonymous copy. Each reference is closed on its own.
func (c *execCopy) dup() (*execCopy, error) {
	fd, err := unix.FcntlInt(c.memfd.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return &execCopy{execPath: procFDPath(fd), sha256: c.sha256, memfd: os.NewFile(uintptr(fd), c.memfd.Name())}, nil
}

func (c *execCopy) close() {
	if c.memfd != nil {
		c.memfd.Close()
	}
}

// openPluginFile opens a plugin's file, and returns its stamp.
func openPluginFile(path string) (*os.File, fileStamp, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // without O_NONBLOCK, opening a FIFO would wait
	if err != nil {
		return nil, "", err
	}

	var st unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &st)
	isLoadable := st.Mode&unix.S_IFMT == unix.S_IFREG && st.Size <= maxPluginSize
	if err == nil && !isLoadable {
		err = fmt.Errorf("it is not a regular file, or is larger than %d bytes", maxPluginSize)
	}
	if err != nil {
		f.Close()
		return nil, "", err
	}

	return f, fileStamp(fmt.Sprintln(st.Dev, st.Ino, st.Size, st.Mtim.Nano(), st.Ctim.Nano())), nil
}

// fileStamp identifies one state of one file. It contains the time of the last status change, which every write moves and
// no program can set.
type fileStamp string

// newExecCopy copies a file and computes its hash. On Linux, the copy is an anonymous
// file that nobody can change. On other systems, it is a file in the private
// directory dir.
func newExecCopy(path, dir string) (*execCopy, error) {
	src, _, err := openPluginFile(path)
	if err != nil {
		return nil, err
	}
	defer src.Close()

	if img, err := copyToSealedMemfd(src, filepath.Base(path)); err == nil {
		return img, nil
	}
	if _, err := src.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}

	return copyToDisk(src, filepath.Join(dir, "image"))
}

// blockForks keeps this process from starting others until allow() is called. Call it before writing a program. A child
// holds all open files until its exec, and Linux refuses to run a file that is open for writing (ETXTBSY).
func blockForks() (allow func()) {
	syscall.ForkLock.RLock()
	return syscall.ForkLock.RUnlock
}

func copyToDisk(src io.Reader, path string) (*execCopy, error) {
	allowForks := blockForks()
	defer allowForks()

	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o500)
	if err != nil {
		return nil, err
	}

	sum, err := copyHashed(f, src)
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return nil, err
	}

	return &execCopy{execPath: path, sha256: sum}, nil
}

func copyHashed(dst io.Writer, src io.Reader) (string, error) {
	h := sha256.New()
	if _, err := io.CopyBuffer(struct{ io.Writer }{io.MultiWriter(dst, h)}, io.LimitReader(src, maxPluginSize+1), make([]byte, 256<<10)); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
