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

// program is a running ProxyCommand.
type program struct {
	command string
	cmd     *exec.Cmd
	endTime time.Duration
	tried   chan struct{} // closed when cmd.Start has returned
	exited  chan struct{} // closed after the program has ended
	state   error         // how the program ended; valid after `exited` is closed
	said    chan struct{} // closed when the program's standard error reaches EOF

	mu   sync.Mutex
	last string // last line on standard error
	hung bool   // hangUp was called, so the program's exit is not reported
}

// start starts the command with the person's shell, as ssh does. The program's standard
// input and output are one end of a socket pair. start returns the other end.
func (t *Transport) start(ctx context.Context, th sdk.TransportHost, proxy sdk.Proxy) (*program, *net.UnixConn, error) {
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	theirs, ours, err := pair()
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

	p := &program{command: proxy.Command, cmd: cmd, endTime: cmp.Or(t.endTime, endTime),
		tried: make(chan struct{}), exited: make(chan struct{}), said: make(chan struct{})}
	if !t.add(p) {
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
		close(p.tried)
		if err == nil {
			started <- nil
			p.state = cmd.Wait()
		} else {
			p.state = err
			started <- err
		}

		close(p.exited)
	}()

	if err := <-started; err != nil {
		ours.Close()
		errR.Close()
		close(p.said)
		t.end(p)
		return nil, nil, fmt.Errorf("cannot start the shell %s for the proxy command: %w", shell, err)
	}

	go p.listen(th, errR) // this goroutine runs until the program's standard error closes, or until the plugin exits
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

// pair returns a connected pair of sockets: one for the program and one for the host process.
func pair() (theirs *os.File, ours *net.UnixConn, err error) {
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

// connOf returns the connection whose file descriptor is in oob, the control data of a
// message.
func connOf(oob []byte) (net.Conn, error) {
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

// p.listen sends the program's standard error to the host process, and stores the last line for
// error messages.
func (p *program) listen(th sdk.TransportHost, r *os.File) {
	defer close(p.said)
	defer r.Close()

	b := make([]byte, 4<<10)
	for {
		n, err := r.Read(b)
		if n > 0 {
			p.keep(b[:n])
			th.Output(context.Background(), bytes.Clone(b[:n]))
		}
		if err != nil {
			return
		}
	}
}

func (p *program) keep(b []byte) {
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
	p.last = last
}

// p.after waits in the background until the program has ended. It then calls f() with a description of the
// exit, unless the transport itself stopped the program.
func (p *program) after(f func(how string)) {
	go func() { // this goroutine ends when the program has ended; Transport.Close ends the program
		<-p.exited
		p.mu.Lock()
		hung := p.hung
		p.mu.Unlock()
		if !hung {
			timer := time.NewTimer(p.endTime)
			defer timer.Stop()
			f(p.ended(timer.C))
		}
	}()
}

// p.ended describes how the program exited, and quotes the last line of its standard error. A child process can
// keep that pipe open, so p.ended stops waiting for output when the "until" channel fires.
func (p *program) ended(until <-chan time.Time) string {
	select {
	case <-p.said:
	case <-until:
	}
	how := "exit status 0"
	if p.state != nil {
		how = p.state.Error()
	}
	return "ended: " + how + p.stderrTail()
}

func (p *program) stderrTail() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last == "" {
		return ""
	}
	return fmt.Sprintf("; its last output was %q", p.last)
}

// explain returns the error for a program that did not provide a connection.
func (p *program) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}

	// Wait a moment for the program to end, because its exit status explains the failure
	// better than err.
	timer := time.NewTimer(p.endTime)
	defer timer.Stop()

	var message string
	select {
	case <-p.exited:
		message = "the program " + p.ended(timer.C)
	case <-timer.C:
		if errors.Is(err, errEnded) || errors.Is(err, syscall.ECONNRESET) {
			err = errors.New("the program closed its standard output")
		}
		message = err.Error() + p.stderrTail()
	}

	return &unreachable{fmt.Errorf("proxy command %q: %s", p.command, message)}
}

// unreachable marks an error as sdk.ErrUnreachable without changing its text.
type unreachable struct{ error }

func (unreachable) Unwrap() error { return sdk.ErrUnreachable }

// hangUp sends SIGHUP, as ssh does, and kills the program if it does not end.
func (p *program) hangUp() {
	p.mu.Lock()
	p.hung = true
	p.mu.Unlock()

	if <-p.tried; p.cmd.Process == nil {
		return
	}

	select {
	case <-p.exited:
		return
	default:
	}

	_ = p.cmd.Process.Signal(syscall.SIGHUP)
	timer := time.NewTimer(hangupTime)
	defer timer.Stop()

	select {
	case <-p.exited:
	case <-timer.C:
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}
