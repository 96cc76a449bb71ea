package proxycommand

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// proxyProcess is a running ProxyCommand.
type proxyProcess struct {
	commandLine   string
	cmd           *exec.Cmd
	exitTimeout   time.Duration
	startReturned chan struct{} // closed when cmd.Start has returned
	exited        chan struct{} // closed after the program has ended
	exitErr       error         // how the program ended; valid after `exited` is closed
	stderrDone    chan struct{} // closed when the program's standard error reaches EOF

	mu             sync.Mutex
	lastStderrLine string // last line on standard error
	stopRequested  bool   // hangUpOrKill was called, so the program's exit is not reported
}

// spawn starts the command with the person's shell, as ssh does. The program's standard
// input and output are one end of a socket pair. spawn returns the other end.
func (t *Transport) spawn(ctx context.Context, th sdk.TransportHost, proxy sdk.Proxy) (*proxyProcess, *net.UnixConn, error) {
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	theirs, ours, err := socketPair()
	if err != nil {
		return nil, nil, fmt.Errorf("cannot create a socket for the proxy command: %w", err)
	}
	defer theirs.Close()

	errR, errW, err := os.Pipe()
	if err != nil {
		ours.Close()
		return nil, nil, err
	}
	defer errW.Close()

	shell := shellOf(proxy.Environ)
	cmd := exec.Command(shell, "-c", "exec "+proxy.Command)
	cmd.Args[0] = shell

	cmd.Env, cmd.Dir = proxy.Environ, proxy.Dir
	if st, err := os.Stat(cmd.Dir); err != nil || !st.IsDir() {
		cmd.Dir = "/"
	}

	cmd.Stdin, cmd.Stdout, cmd.Stderr = theirs, theirs, errW
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	dieWithParent(cmd.SysProcAttr)

	p := &proxyProcess{commandLine: proxy.Command, cmd: cmd, exitTimeout: cmp.Or(t.exitTimeout, exitTimeout),
		startReturned: make(chan struct{}), exited: make(chan struct{}), stderrDone: make(chan struct{})}
	if !t.track(p) {
		ours.Close()
		errR.Close()
		return nil, nil, net.ErrClosed
	}

	started := make(chan error, 1)
	go func() { // this goroutine ends when the program has ended
		// Stay on this OS thread until the program exits. The kernel kills the program if the thread that started
		// it goes away.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()

		err := cmd.Start()
		close(p.startReturned)
		if err == nil {
			started <- nil
			p.exitErr = cmd.Wait()
		} else {
			p.exitErr = err
			started <- err
		}

		close(p.exited)
	}()

	if err := <-started; err != nil {
		ours.Close()
		errR.Close()
		close(p.stderrDone)
		t.stopProgram(p)
		return nil, nil, fmt.Errorf("cannot start the shell %s for the proxy command: %w", shell, err)
	}

	go p.forwardStderr(th, errR) // this goroutine runs until the program's standard error closes, or until the plugin exits
	return p, ours, nil
}

func shellOf(environ []string) string {
	shell := "/bin/sh"
	for _, kv := range environ {
		if v, ok := strings.CutPrefix(kv, "SHELL="); ok && v != "" {
			shell = v
		}
	}
	return shell
}

// socketPair returns a connected pair of sockets: one for the program and one for the host process.
func socketPair() (theirs *os.File, ours *net.UnixConn, err error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, err
	}

	theirs = os.NewFile(uintptr(fds[0]), "proxy command")
	own := os.NewFile(uintptr(fds[1]), "stream")
	defer own.Close()

	conn, err := net.FileConn(own)
	if err != nil {
		theirs.Close()
		return nil, nil, err
	}

	return theirs, conn.(*net.UnixConn), nil
}

// connFromControlMessage returns the connection whose file descriptor is in oob, the control data of a
// message.
func connFromControlMessage(oob []byte) (net.Conn, error) {
	messages, err := syscall.ParseSocketControlMessage(oob)
	if err != nil || len(messages) != 1 {
		return nil, errors.New("the program passed no file descriptor")
	}

	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.New("the program passed no file descriptor")
	}

	syscall.CloseOnExec(fds[0])
	f := os.NewFile(uintptr(fds[0]), "passed")
	defer f.Close()

	conn, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("the program passed a file descriptor that is not a socket: %w", err)
	}

	return conn, nil
}

// maxLine is how many bytes of the program's last line an error message quotes.
const maxLine = 300

// forwardStderr sends the program's standard error to the host process, and stores the last line for
// error messages.
func (p *proxyProcess) forwardStderr(th sdk.TransportHost, r *os.File) {
	defer close(p.stderrDone)
	defer r.Close()

	b := make([]byte, 4<<10)
	for {
		n, err := r.Read(b)
		if n > 0 {
			p.recordLastStderrLine(b[:n])
			th.Output(context.Background(), bytes.Clone(b[:n]))
		}
		if err != nil {
			return
		}
	}
}

func (p *proxyProcess) recordLastStderrLine(b []byte) {
	lines := strings.FieldsFunc(string(bytes.ToValidUTF8(b, []byte("?"))), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return
	}
	last := lines[len(lines)-1]
	if len(last) > maxLine {
		last = last[:maxLine] + "…"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastStderrLine = last
}

// onUnexpectedExit waits in the background until the program has ended. It then calls f() with a description of the
// exit, unless the transport itself stopped the program.
func (p *proxyProcess) onUnexpectedExit(f func(how string)) {
	go func() { // this goroutine ends when the program has ended; Transport.Close ends the program
		<-p.exited
		p.mu.Lock()
		hung := p.stopRequested
		p.mu.Unlock()
		if !hung {
			timer := time.NewTimer(p.exitTimeout)
			defer timer.Stop()
			f(p.describeExit(timer.C))
		}
	}()
}

// describeExit describes how the program exited, and quotes the last line of its standard error. A child process can
// keep that pipe open, so it stops waiting for output when the "until" channel fires.
func (p *proxyProcess) describeExit(until <-chan time.Time) string {
	select {
	case <-p.stderrDone:
	case <-until:
	}
	how := "exit status 0"
	if p.exitErr != nil {
		how = p.exitErr.Error()
	}
	return "ended: " + how + p.stderrSuffix()
}

func (p *proxyProcess) stderrSuffix() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lastStderrLine == "" {
		return ""
	}
	return fmt.Sprintf("; its last output was %q", p.lastStderrLine)
}

// connectError returns the error for a program that did not provide a connection.
func (p *proxyProcess) connectError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}

	// Wait a moment for the program to end, because its exit status explains the failure
	// better than err.
	timer := time.NewTimer(p.exitTimeout)
	defer timer.Stop()

	var message string
	select {
	case <-p.exited:
		message = "the program " + p.describeExit(timer.C)
	case <-timer.C:
		if errors.Is(err, errEnded) || errors.Is(err, syscall.ECONNRESET) {
			err = errors.New("the program closed its standard output")
		}
		message = err.Error() + p.stderrSuffix()
	}

	return &unreachableError{fmt.Errorf("proxy command %q: %s", p.commandLine, message)}
}

// unreachableError marks an error as sdk.ErrUnreachable without changing its text.
type unreachableError struct{ error }

func (unreachableError) Unwrap() error { return sdk.ErrUnreachable }

// hangUpOrKill sends SIGHUP, as ssh does, and kills the program if it does not end.
func (p *proxyProcess) hangUpOrKill() {
	p.mu.Lock()
	p.stopRequested = true
	p.mu.Unlock()

	if <-p.startReturned; p.cmd.Process == nil {
		return
	}

	select {
	case <-p.exited:
		return
	default:
	}

	_ = p.cmd.Process.Signal(syscall.SIGHUP)
	timer := time.NewTimer(hangupTimeout)
	defer timer.Stop()

	select {
	case <-p.exited:
	case <-timer.C:
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}
