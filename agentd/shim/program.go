package shim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

const (
	// headSize is how much of a program's file is read to find out why it does not start.
	headSize = 4 << 10
	elfMagic = "\x7fELF"
)

// StartLikeShell starts a program by calling start(), and handles a refusal of execve(2) as a shell does. /bin/sh runs
// a text file that has no #! line. For other files, the error names the cause, and wraps the system's error.
func StartLikeShell(path string, argv []string, start func(path string, argv []string) error) error {
	err := start(path, argv)
	errno, refused := execErrno(err)
	if !refused {
		return err
	}
	head := readHead(path)
	if errno == syscall.ENOEXEC && shouldRunWithSh(head) {
		return start("/bin/sh", append([]string{"sh", path}, argv[1:]...))
	}
	return &startError{text: path + ": " + explainExecError(errno, head), errno: errno}
}

// startError explains why the kernel has not started a program.
type startError struct {
	text  string
	errno syscall.Errno
}

func (e *startError) Error() string { return e.text }
func (e *startError) Unwrap() error { return e.errno }

// execErrno returns the error number if err comes from syscall.Exec or os.StartProcess.
func execErrno(err error) (syscall.Errno, bool) {
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Op == "fork/exec" {
		err = e.Err
	}
	errno, ok := err.(syscall.Errno)
	return errno, ok
}

// readHead returns the start of a file, or nil if the file cannot be read.
func readHead(path string) []byte {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return nil
	}
	head, _ := io.ReadAll(io.LimitReader(f, headSize)) // after an error, the part that was read is still useful
	return head
}

// isBinary applies the test of bash and dash: a NUL byte in the first line.
func isBinary(head []byte) bool {
	first, _, _ := bytes.Cut(head, []byte("\n"))
	return bytes.HasPrefix(head, []byte(elfMagic)) || bytes.IndexByte(first, 0) >= 0
}

// shouldRunWithSh reports whether a file that the kernel does not recognize is meant for /bin/sh.
func shouldRunWithSh(head []byte) bool {
	if head == nil || isBinary(head) {
		return false
	}
	named, err := parseShebang(head)
	return err == nil && named[0] == "/bin/sh"
}

// explainExecError explains an error of execve(2) from the start of the file. The kernel reports a missing interpreter as if
// the file itself were missing.
func explainExecError(errno syscall.Errno, head []byte) string {
	switch {
	case errno == syscall.EAGAIN:
		return errno.Error() + "; " + TaskLimitHint
	case errno == syscall.ETXTBSY:
		return "the program cannot start while another process has it open for writing"
	case errno == syscall.ENOEXEC && isBinary(head):
		return "cannot execute this binary: it is damaged, or was built for another processor or operating system"
	case errno == syscall.ENOENT && bytes.HasPrefix(head, []byte(elfMagic)):
		return "the program needs " + describeLoader(head) + ", which is missing: it was built for another C library or processor"
	case errno != syscall.ENOENT && errno != syscall.ENOEXEC && errno != syscall.EACCES:
		return errno.Error()
	}

	named, err := parseShebang(head)
	switch {
	case err != nil:
		return err.Error()
	case bytes.HasPrefix(head, []byte("#!")):
		return fmt.Sprintf("cannot run its interpreter %q: %v", named[0], errno)
	}

	return errno.Error()
}

// describeLoader names the dynamic loader of an ELF program. Its path follows the program headers, between NUL bytes.
func describeLoader(head []byte) string {
	for text := range bytes.SplitSeq(head, []byte{0}) {
		if bytes.HasPrefix(text, []byte("/")) && bytes.Contains(text, []byte("/ld")) {
			return fmt.Sprintf("the loader %q", text)
		}
	}
	return "a dynamic loader"
}

// permissionError returns the error for a file that the account may not execute.
func permissionError(name string, mode fs.FileMode) error {
	switch mode & 0o111 {
	case 0:
		return fmt.Errorf("%s: %w: the file is not executable (chmod +x)", name, fs.ErrPermission)
	case 0o111:
		return fmt.Errorf("%s: %w: its file system may be mounted noexec", name, fs.ErrPermission)
	}
	return fmt.Errorf("%s: %w", name, fs.ErrPermission)
}

// Exec replaces this process with a program. It returns only on failure.
func Exec(path string, argv []string) error { return syscall.Exec(path, argv, os.Environ()) }
