// Package proxycommand is the transport for ProxyCommand in ssh_config(5): it starts a program
// whose standard input and output are the stream to the target.
//
// The program gets one end of a socket pair and the host process gets the other, so no data passes through the
// plugin. The plugin stays alive while the program runs. It forwards the program's standard error, reports how
// the program ended, and ends the program when the host process closes the stream. The program is in the
// plugin's process group. On Linux, the kernel also kills the program when the plugin dies, so the program is
// never left behind.
//
// The package knows nothing about SSH, keys or configuration files: the tokens in the
// command are already expanded.
package proxycommand

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Describe returns the description of the plugin.
func Describe(version string) sdk.Description {
	return sdk.Description{
		Name:    "proxycommand",
		Version: version,
		Ways:    []string{sdk.WayProgram},
		Summary: "connects to an SSH server through a program's standard input and output",
	}
}

const (
	// firstOutputWait is how long StartProxyCommand waits for the program's first output. A failing program usually exits
	// within this time. If the program works, the wait is usually short, because an SSH server sends its version at once.
	firstOutputWait = time.Second
	// exitTimeout is how long to wait for a program to exit after it has closed its output.
	exitTimeout = time.Second
	// hangupTimeout is how long to wait for a program to exit after SIGHUP.
	hangupTimeout = 300 * time.Millisecond
)

// Transport is the proxycommand transport. The zero value is ready to use.
type Transport struct {
	// Tests set these fields to replace the constants of the same names.
	firstOutputWait, exitTimeout time.Duration

	mu              sync.Mutex
	closed          bool
	runningPrograms map[*proxyProcess]bool
}

// Dial starts the program in target.Proxy and returns its standard input and output as a
// connection.
func (t *Transport) Dial(ctx context.Context, th sdk.TransportHost, target sdk.Target) (net.Conn, error) {
	switch {
	case len(target.Jumps) > 0:
		return nil, fmt.Errorf("%w: the proxycommand transport does not support jump hosts", sdk.ErrUnsupported)
	case target.Proxy.Command == "":
		return nil, fmt.Errorf("%w: the proxycommand transport requires a proxy command", sdk.ErrUnsupported)
	}
	return t.StartProxyCommand(ctx, th, target.Hop.ID, target)
}

// ServesManyConnections makes Transport an sdk.SharedTransport.
func (*Transport) ServesManyConnections() {}

// StartProxyCommand starts the target's ProxyCommand, which connects to a hop. To catch a program that fails at once, it
// waits up to one second for the program's first output. It does not consume that output. The program is ended when
// target.HungUp is closed.
func (t *Transport) StartProxyCommand(ctx context.Context, th sdk.TransportHost, hop string, target sdk.Target) (net.Conn, error) {
	proxy, timeout := target.Proxy, target.ConnectTimeout
	p, conn, err := t.spawn(ctx, th, proxy)
	if err != nil {
		return nil, err
	}

	fail := func(err error) (net.Conn, error) {
		conn.Close()
		t.stopProgram(p)
		return nil, err
	}

	wait := cmp.Or(t.firstOutputWait, firstOutputWait)
	if timeout > 0 {
		wait = min(wait, timeout)
	}

	if proxy.PassesDescriptor {
		if timeout > 0 {
			wait = timeout
		} else {
			wait = fdPassTimeout
		}

		passed, err := receiveConn(ctx, conn, time.Now().Add(wait))
		if err != nil {
			return fail(p.connectError(ctx, err))
		}

		conn.Close()
		// The program has passed the connection and now exits by itself, so Close does not have
		// to end it.
		t.untrack(p)
		return passed, nil
	}

	switch err := awaitFirstByte(ctx, conn, time.Now().Add(wait)); {
	case err == nil, errors.Is(err, errSilent):
	default:
		return fail(p.connectError(ctx, err))
	}

	p.onUnexpectedExit(func(how string) { th.Lost(context.Background(), hop, "the proxy command "+how) })
	go func() { // this goroutine ends with the program
		select {
		case <-target.HungUp:
			t.stopProgram(p)
		case <-p.exited:
			t.untrack(p)
		}
	}()

	return sdk.Needed{UnixConn: conn}, nil
}

// fdPassTimeout is how long to wait until a program passes a file descriptor.
const fdPassTimeout = 20 * time.Second

var errSilent = errors.New("timed out waiting for the program to send data")

// Close ends all running programs and waits for them.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.closed = true
	var all []*proxyProcess
	for p := range t.runningPrograms {
		all = append(all, p)
	}
	t.mu.Unlock()

	var wg sync.WaitGroup
	for _, p := range all {
		wg.Go(func() { t.stopProgram(p) })
	}

	wg.Wait()
	return nil
}

func (t *Transport) stopProgram(p *proxyProcess) {
	p.hangUpOrKill()
	t.untrack(p)
}

func (t *Transport) untrack(p *proxyProcess) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.runningPrograms, p)
}

func (t *Transport) track(p *proxyProcess) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	if t.runningPrograms == nil {
		t.runningPrograms = map[*proxyProcess]bool{}
	}
	t.runningPrograms[p] = true
	return true
}

// awaitFirstByte waits until conn has data, but does not read the data. It returns errEnded at
// the end of the stream, and errSilent if no data arrives in time.
func awaitFirstByte(ctx context.Context, conn *net.UnixConn, until time.Time) error {
	return awaitReadable(ctx, conn, until, func(fd uintptr) (bool, error) {
		var b [1]byte
		n, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		switch {
		case errors.Is(err, syscall.EAGAIN), errors.Is(err, syscall.EINTR):
			return false, nil
		case err != nil:
			return true, err
		case n == 0:
			return true, errEnded
		}
		return true, nil
	})
}

var errEnded = errors.New("the program closed its standard output")

// awaitReadable calls try() each time conn becomes readable, until try() returns true. It then returns
// the error of that last call. If the deadline passes first, it returns errSilent.
func awaitReadable(ctx context.Context, conn *net.UnixConn, until time.Time, try func(fd uintptr) (bool, error)) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	if err := conn.SetReadDeadline(until); err != nil {
		return err
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer func() {
		stop()
		_ = conn.SetReadDeadline(time.Time{})
	}()

	var tried error
	err = raw.Read(func(fd uintptr) bool {
		done, err := try(fd)
		tried = err
		return done
	})

	var timeout net.Error
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &timeout) && timeout.Timeout():
		return errSilent
	case err != nil:
		return err
	}

	return tried
}

// receiveConn returns the connection that a program passes as a file descriptor (ProxyUseFdpass).
func receiveConn(ctx context.Context, conn *net.UnixConn, until time.Time) (net.Conn, error) {
	b, oob := make([]byte, 1), make([]byte, syscall.CmsgSpace(4))
	var n int
	var passed net.Conn
	var invalid error

	err := awaitReadable(ctx, conn, until, func(fd uintptr) (bool, error) {
		// The program of another connection must not inherit the descriptor before connFromControlMessage has marked it.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
		size, oobn, _, _, err := syscall.Recvmsg(int(fd), b, oob, syscall.MSG_DONTWAIT)
		if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
			return false, nil
		}
		n = size
		if err == nil && n > 0 {
			passed, invalid = connFromControlMessage(oob[:oobn])
		}
		return true, err
	})

	switch {
	case err != nil:
		return nil, err
	case n == 0:
		return nil, errEnded
	}

	return passed, invalid
}
