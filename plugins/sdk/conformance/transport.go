package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Dialer is a transport, either in this process or in a plugin process.
type Dialer interface {
	Dial(ctx context.Context, t sdk.Target) (net.Conn, error)
}

// TransportEnv is the test environment for the Transport function.
type TransportEnv struct {
	// Target describes how the transport should reach a local address, for example through jump hosts. If
	// Target is nil, the transport connects to the address directly.
	Target func(host string, port int) sdk.Target
	// Way is the connection method to test, such as sdk.WayJumps. The default is sdk.WayDirect. Any other method
	// requires the Target and Hops fields.
	Way  string
	Hops Hops
}

// Transport runs the conformance checks for a transport, with test servers on the loopback
// interface, and returns their results.
func Transport(ctx context.Context, d Dialer, env TransportEnv) []Check {
	s := &suite{ctx: ctx}
	target := env.Target
	if target == nil {
		target = func(host string, port int) sdk.Target {
			return sdk.Target{Destination: host, Hop: sdk.Hop{ID: "target", Host: host, Port: port, User: "nobody"}}
		}
	}

	s.runCheck("the transport reads nothing, and data passes in both directions", func(ctx context.Context) error {
		port, end, err := startGreetingServer(echo)
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		c, err := d.Dial(ctx, target("127.0.0.1", port))
		if err != nil {
			return err
		}
		defer c.Close()

		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		if err := expectRead(c, greeting); err != nil {
			return err
		}

		big := make([]byte, 1<<20)
		for i := range big {
			big[i] = byte(i * 7)
		}

		wrote := make(chan error, 1)
		go func() { // this goroutine ends at the latest when c is closed
			_, err := c.Write(big)
			wrote <- err
		}()

		back := make([]byte, len(big))
		if _, err := io.ReadFull(c, back); err != nil {
			return fmt.Errorf("cannot read the echo server's response: %w", err)
		}

		if err := <-wrote; err != nil {
			return err
		}
		if string(back) != string(big) {
			return errors.New("the received data differs from the sent data")
		}

		return nil
	})

	s.runCheck("the data of two connections is not mixed", func(ctx context.Context) error {
		port, end, err := startGreetingServer(echo)
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		for _, word := range []string{"one", "two"} {
			c, err := d.Dial(ctx, target("127.0.0.1", port))
			if err != nil {
				return err
			}
			defer c.Close()

			_ = c.SetDeadline(time.Now().Add(10 * time.Second))
			if _, err := io.WriteString(c, word); err != nil {
				return err
			}

			if err := expectRead(c, greeting+word); err != nil {
				return err
			}
		}

		return nil
	})

	s.runCheck("the connection ends when the server closes it", func(ctx context.Context) error {
		port, end, err := startGreetingServer(func(c net.Conn) error { return nil })
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		c, err := d.Dial(ctx, target("127.0.0.1", port))
		if err != nil && err.Error() != "" && ctx.Err() == nil {
			return nil // the transport noticed that the server had closed the connection
		} else if err != nil {
			return err
		}
		defer c.Close()

		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		return expectClosed(c)
	})

	s.runCheck("connecting to a closed port gives an error with a text", func(ctx context.Context) error {
		port, end, err := startGreetingServer(func(net.Conn) error { return nil })
		if err != nil {
			return skipError(err.Error())
		}

		end()
		c, err := d.Dial(ctx, target("127.0.0.1", port))
		if err == nil {
			c.Close()
			return errors.New("the transport connected to a closed port")
		}
		if err.Error() == "" {
			return errors.New("the error has no message")
		}

		return nil
	})

	s.runCheck("calls return soon after their context ends", func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return expectPromptReturn("its context had ended", func() {
			if c, err := d.Dial(ctx, target("127.0.0.1", 1)); err == nil {
				c.Close()
			}
		})
	})
	switch env.Way {
	case sdk.WayJumps:
		s.checkJumpHosts(d, env)
	case sdk.WayProgram:
		s.checkProxyCommand(d, env)
	}
	return s.results
}

const greeting = "SSH-2.0-greeting\r\n"

func echo(c net.Conn) error {
	_, err := io.Copy(c, c)
	return err
}

func expectRead(c net.Conn, want string) error {
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		return fmt.Errorf("read %q (error %v), but the server sent %q", got, err, want)
	}
	return nil
}

// expectClosed returns an error unless the connection closes after at most the greeting.
func expectClosed(c net.Conn) error {
	got, err := io.ReadAll(io.LimitReader(c, int64(len(greeting))+1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("the connection is still open")
	}
	if !strings.HasPrefix(greeting, string(got)) {
		return fmt.Errorf("read %q, which the server did not send", got)
	}
	return nil
}

// startGreetingServer starts a server on the loopback interface. Like sshd, it speaks first, because a transport that wraps a
// command may wait for that to learn that it is connected. end() stops the server.
func startGreetingServer(serve func(net.Conn) error) (port int, end func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, nil, err
	}

	done := make(chan struct{})
	go func() { // this goroutine ends when l is closed
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { // this goroutine ends when the check closes its connection, or after 30 s
				defer c.Close()
				_ = c.SetDeadline(time.Now().Add(30 * time.Second))
				if _, err := io.WriteString(c, greeting); err == nil {
					_ = serve(c)
				}
			}()
		}
	}()

	return l.Addr().(*net.TCPAddr).Port, func() { l.Close(); <-done }, nil
}

// Hops controls the jump hosts and the TransportHost in the WayJumps and WayProgram checks. Package hops
// implements it.
type Hops interface {
	Hops() []sdk.Hop
	Refuse(hop string)
	Logins(hop string) int
	Drop(hop string)
	LostAt(ctx context.Context) string
	Heard(ctx context.Context) string
}

// checkJumpHosts checks connections through jump hosts.
func (s *suite) checkJumpHosts(d Dialer, env TransportEnv) {
	s.runCheck("the transport does not log in to a jump host whose key is refused", func(ctx context.Context) error {
		port, end, err := startGreetingServer(echo)
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		hops := env.Hops.Hops()
		last := hops[len(hops)-1].ID
		before := env.Hops.Logins(last)

		env.Hops.Refuse(last)
		defer env.Hops.Refuse("")

		c, err := d.Dial(ctx, env.Target("127.0.0.1", port))
		if err == nil {
			c.Close()
			return errors.New("the transport connected through a jump host whose key was refused")
		}

		if n := env.Hops.Logins(last) - before; n > 0 {
			return fmt.Errorf("the transport tried %d times to log in to a jump host whose key was refused", n)
		}

		return nil
	})

	s.runCheck("a lost jump host ends the connection and is reported", func(ctx context.Context) error {
		port, end, err := startGreetingServer(echo)
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		c, err := d.Dial(ctx, env.Target("127.0.0.1", port))
		if err != nil {
			return err
		}
		defer c.Close()

		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		hops := env.Hops.Hops()
		last := hops[len(hops)-1].ID
		env.Hops.Drop(last)
		if err := expectClosed(c); err != nil {
			return err
		}

		timeoutCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()

		if at := env.Hops.LostAt(timeoutCtx); at != last {
			return fmt.Errorf("jump host %q was lost, but the transport reported %q as lost", last, at)
		}

		return nil
	})
}

// checkProxyCommand checks connections through a ProxyCommand.
func (s *suite) checkProxyCommand(d Dialer, env TransportEnv) {
	s.runCheck("the output and the exit code of a failed program are reported", func(ctx context.Context) error {
		t := env.Target("127.0.0.1", 1)
		t.Proxy.Command = "echo conformance-word >&2 && exit 9"
		t.Proxy.Command = "sh -c '" + t.Proxy.Command + "'"

		c, err := d.Dial(ctx, t)
		if err == nil {
			c.Close()
			return errors.New("the transport returned a connection although the program failed")
		}

		timeoutCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()

		if said := env.Hops.Heard(timeoutCtx); !strings.Contains(said, "conformance-word") {
			return fmt.Errorf("the transport's message %q is missing the program's output", said)
		}
		if !strings.Contains(err.Error(), "9") {
			return fmt.Errorf("the error %q does not contain the exit code 9", err)
		}

		return nil
	})

	s.runCheck("closing the connection ends the program", func(ctx context.Context) error {
		gone := make(chan struct{})
		port, end, err := startGreetingServer(func(c net.Conn) error {
			defer close(gone)
			return echo(c)
		})
		if err != nil {
			return skipError(err.Error())
		}
		defer end()

		c, err := d.Dial(ctx, env.Target("127.0.0.1", port))
		if err != nil {
			return err
		}

		c.Close()
		return expectPromptReturn("the connection was closed", func() { <-gone })
	})
}
