package shim

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/wire"
)

// Background processes can keep the command's output open after the command exits. The session host stops
// reading after `idleAfterExit` without output, or after `maxAfterExit` in total.
const (
	idleAfterExit = time.Second
	maxAfterExit  = 10 * time.Second
)

// command holds the running child process and the session host's side of its pipes or terminal.
type command struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser // nil if the command reads /dev/null
	tty   *os.File
	outs  []*os.File // files from which the command's output is read, stdout first

	release func() // see tie; nil unless Config.Tied is set

	mu     sync.Mutex
	reaped bool
	killAt time.Time // when the process group gets SIGKILL; zero until the command exceeds its time limit
}

// startFailure returns the exit record of a command that could not be started, with the exit
// code that a shell would return.
func startFailure(err error) wire.SessionExit {
	e := wire.SessionExit{Code: 126, Error: err.Error()}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, exec.ErrNotFound) {
		e.Code = 127
	}
	return e
}

// program returns the file to execute and its arguments.
func program(c *Config) (path string, argv []string, err error) {
	switch {
	case len(c.Script) > 0:
		return scriptCommand(c)
	case c.Path != "":
		return c.Path, c.Argv, nil
	}
	path, err = lookPath(c.Argv[0], c.Cwd, c.Env)
	return path, c.Argv, err
}

func start(c *Config) (*command, error) {
	path, argv, err := program(c)
	if err != nil {
		return nil, err
	}
	if st, err := os.Stat(c.Cwd); err != nil {
		return nil, fmt.Errorf("cannot use working directory: %w", err)
	} else if !st.IsDir() {
		return nil, fmt.Errorf("cannot use working directory: %s is not a directory", c.Cwd)
	} else if _, err := os.Stat(c.Cwd + "/."); err != nil { // check access here, because exec's error would name the program instead of the directory
		return nil, fmt.Errorf("cannot use working directory: %w", err)
	}
	cmd := &exec.Cmd{Path: path, Args: argv, Env: c.Env, Dir: c.Cwd}
	if err := withLimits(cmd, c.Limits); err != nil {
		return nil, err
	}
	if c.PTY != nil {
		size := &pty.Winsize{Rows: c.PTY.Rows, Cols: c.PTY.Cols}
		made, err := pty.StartWithAttrs(cmd, size, &syscall.SysProcAttr{Setsid: true, Setctty: true})
		if err != nil {
			return nil, err
		}
		tty, err := pollable(made)
		if err != nil {
			cmd.Process.Kill()
			cmd.Wait()
			return nil, err
		}
		return &command{cmd: cmd, stdin: tty, tty: tty, outs: []*os.File{tty}}, nil
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out := &command{cmd: cmd}
	var theirs []*os.File
	fail := func(err error) (*command, error) {
		for _, f := range append(theirs, out.outs...) {
			f.Close()
		}
		if out.stdin != nil {
			out.stdin.Close()
		}
		return nil, err
	}
	for _, w := range []*io.Writer{&cmd.Stdout, &cmd.Stderr} {
		r, wr, err := os.Pipe()
		if err != nil {
			return fail(err)
		}
		out.outs, theirs = append(out.outs, r), append(theirs, wr)
		*w = wr
	}
	if c.Stdin {
		r, w, err := os.Pipe()
		if err != nil {
			return fail(err)
		}
		cmd.Stdin, out.stdin, theirs = r, w, append(theirs, r)
	}
	if err := cmd.Start(); err != nil {
		return fail(err)
	}
	for _, f := range theirs {
		f.Close()
	}
	return out, nil
}

// pollable returns the terminal as a non-blocking file, and closes tty. Closing a non-blocking file ends
// its pending reads and writes. With the original file those calls could block forever, because a
// background job can keep the terminal open after the command has ended.
func pollable(tty *os.File) (*os.File, error) {
	defer tty.Close()
	fd, err := unix.FcntlInt(tty.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("fcntl", err)
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		unix.Close(fd)
		return nil, os.NewSyscallError("fcntl", err)
	}
	return os.NewFile(uintptr(fd), tty.Name()), nil
}

// lookPath finds a program as the command's own shell would: in the PATH of env, with
// relative names resolved from cwd.
func lookPath(name, cwd string, env []string) (string, error) {
	check := func(p string) error {
		st, err := os.Stat(p)
		if err != nil {
			return err
		}
		if st.IsDir() {
			return fmt.Errorf("%s: is a directory", name)
		}
		if unix.Access(p, unix.X_OK) != nil {
			return fmt.Errorf("%s: %w", name, fs.ErrPermission)
		}
		return nil
	}
	abs := func(p string) string {
		if !filepath.IsAbs(p) {
			p = filepath.Join(cwd, p)
		}
		return p
	}
	if strings.Contains(name, "/") {
		if err := check(abs(name)); err != nil {
			if errors.Is(err, fs.ErrNotExist) {
				return "", fmt.Errorf("%s: %w", name, exec.ErrNotFound)
			}
			return "", err
		}
		return abs(name), nil
	}
	var path string
	for _, kv := range env {
		if v, ok := strings.CutPrefix(kv, "PATH="); ok {
			path = v
		}
	}
	var denied error
	for _, dir := range filepath.SplitList(path) {
		if dir == "" {
			dir = "."
		}
		p := filepath.Join(abs(dir), name)
		err := check(p)
		if err == nil {
			return p, nil
		}
		if errors.Is(err, fs.ErrPermission) {
			denied = err
		}
	}
	if denied != nil {
		return "", denied
	}
	return "", fmt.Errorf("%s: %w", name, exec.ErrNotFound)
}

// wait waits for the command, reaps it and returns how it ended.
func (c *command) wait() wire.SessionExit {
	awaitExit(c.cmd.Process.Pid)
	c.mu.Lock()
	c.reaped = true
	err := c.cmd.Wait()
	killAt := c.killAt
	c.mu.Unlock()
	awaitGroup(c.cmd.Process.Pid, killAt)
	if c.release != nil {
		c.release()
	}
	e := wire.SessionExit{At: wire.Time{Time: time.Now()}}
	st := c.cmd.ProcessState
	if st == nil {
		e.Code, e.Error = 255, err.Error()
		return e
	}
	ws := st.Sys().(syscall.WaitStatus)
	switch {
	case ws.Signaled():
		e.Code = 128 + int(ws.Signal())
		e.Signal = strings.TrimPrefix(unix.SignalName(ws.Signal()), "SIG")
		e.Core = ws.CoreDump()
	default:
		e.Code = ws.ExitStatus()
	}
	e.UserS, e.SystemS = st.UserTime().Seconds(), st.SystemTime().Seconds()
	if ru, ok := st.SysUsage().(*syscall.Rusage); ok {
		e.MaxRSS = int64(ru.Maxrss)
		if runtime.GOOS != "darwin" {
			e.MaxRSS *= 1024 // all systems except darwin report kilobytes
		}
	}
	return e
}

var errEnded = errors.New("the command has ended")

// signal sends a signal to the command's process group. The "SIG" prefix in the name is optional.
func (c *command) signal(name string) error {
	num := signalNumber(name)
	if num == 0 {
		return fmt.Errorf("unknown signal %q", name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reaped {
		return errEnded
	}
	// The command leads its own process group. Right after the start, this group may not exist yet. In that
	// case, the signal goes only to the command itself.
	err := unix.Kill(-c.cmd.Process.Pid, num)
	if errors.Is(err, unix.ESRCH) {
		err = unix.Kill(c.cmd.Process.Pid, num)
	}
	return err
}

// closeOutputs interrupts pending reads of the command's output and pending writes to its terminal.
func (c *command) closeOutputs() {
	for _, f := range c.outs {
		f.Close()
	}
}

func (c *command) resize(rows, cols uint16) {
	if c.tty == nil || rows == 0 || cols == 0 {
		return
	}
	if raw, err := c.tty.SyscallConn(); err == nil { // avoid pty.Setsize, which would make the file blocking
		raw.Control(func(fd uintptr) {
			unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: cols})
		})
	}
}
