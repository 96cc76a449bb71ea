//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/port"
)

// forwarded is one connection through a forward. The test plays both ends.
type forwarded struct {
	command        *process
	client, target *net.TCPConn
}

var forwardEndings = []struct {
	name string
	play func(forwarded) string
	want string
}{
	// Reading would end the stall, so only the check for leftovers can judge this scene.
	{name: "command dies while nothing reads", play: func(f forwarded) string {
		fill(f.client)
		fill(f.target)
		f.command.kill()
		return ""
	}},
	{name: "command dies and the peers stay", want: `""; ""`, play: func(f forwarded) string {
		f.command.kill()
		return readToEnd(f.client) + "; " + readToEnd(f.target)
	}},
	{name: "client half-closes", want: "the payload; the payload", play: func(f forwarded) string {
		return sendAndHalfClose(f.client, f.target) + "; " + sendAndHalfClose(f.target, f.client)
	}},
	{name: "target half-closes", want: "the payload; the payload", play: func(f forwarded) string {
		return sendAndHalfClose(f.target, f.client) + "; " + sendAndHalfClose(f.client, f.target)
	}},
	{name: "client closes and the target is slow", want: "everything", play: func(f forwarded) string {
		return closeBeforeSlowReader(f.client, f.target)
	}},
	{name: "target closes and the client is slow", want: "everything", play: func(f forwarded) string {
		return closeBeforeSlowReader(f.target, f.client)
	}},
	{name: "target closes and the client still sends", want: "the payload; the connection ended", play: func(f forwarded) string {
		go func() {
			io.WriteString(f.target, payload)
			f.target.Close()
		}()
		return readToEnd(f.client) + "; " + writeUntilEnded(f.client)
	}},
	{name: "client dies", want: "the connection ended", play: func(f forwarded) string {
		reset(f.client)
		return writeUntilEnded(f.target)
	}},
	{name: "target dies", want: "the connection ended", play: func(f forwarded) string {
		reset(f.target)
		return writeUntilEnded(f.client)
	}},
}

const (
	forwardLine = `fleet forward $M 0:$1 >&2`
	reverseLine = `fleet forward --reverse $M 0:$1 >&2`
)

func forwardScenes() (scenes []scene) {
	for _, end := range forwardEndings {
		scenes = append(scenes, scene{
			name: "forward/" + end.name, want: end.want,
			fleet: forwardLine, openSSH: `ssh -F ssh_config -v -N -L $2:127.0.0.1:$1 $M`,
			play: func(s *stage, line string) string { return end.play(s.forward(line)) },
		}, scene{
			name: "reverse/" + end.name, want: end.want,
			fleet: reverseLine, openSSH: `ssh -F ssh_config -N -R 127.0.0.1:0:127.0.0.1:$1 $M`,
			play: func(s *stage, line string) string { return end.play(s.reverse(line)) },
		})
	}
	return scenes
}

// fullForwardScene can wait 30 seconds for a forward's last bytes, so it plays beside the other scenes. OpenSSH keeps such a
// connection open until the target closes it, which a test cannot wait for.
var fullForwardScene = scene{
	name: "forward/client dies while both directions are full", fleet: forwardLine, want: "the connection ended",
	play: func(s *stage, line string) string {
		f := s.forward(line)
		return dieUnderEcho(f.client, f.target)
	},
}

// listenPort finds the port in what fleet forward, ssh -L and ssh -R print.
var listenPort = regexp.MustCompile(`:(\d+) -> |listening on 127.0.0.1 port (\d+)\.(?s:.*)Entering interactive|Allocated port (\d+) `)

func (s *stage) forward(line string) forwarded {
	l, err := s.host.ListenLoopback()
	s.check(err)
	return s.connect(line, l, func(ctx context.Context, at int) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", at))
	})
}

func (s *stage) reverse(line string) forwarded {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	return s.connect(line, l, s.host.DialLoopback)
}

// connect starts a forward to the listener, and opens one connection through it. The line gets the listener's port, and a
// free address.
func (s *stage) connect(line string, l net.Listener, dial func(context.Context, int) (net.Conn, error)) forwarded {
	defer l.Close()
	free, err := port.Reserve()
	s.check(err)
	f := forwarded{command: s.start(line, strconv.Itoa(l.Addr().(*net.TCPAddr).Port), free)}

	var at int
	s.poll("the forward to listen", func() error {
		found := listenPort.FindStringSubmatch(f.command.stderr.String())
		if found == nil {
			return errors.New(f.command.stderr.String())
		}
		at, _ = strconv.Atoi(strings.Join(found[1:], ""))
		return nil
	})

	deadline := time.Now().Add(pollLimit)
	client, err := dial(s.t.Context(), at)
	s.check(err)
	l.(*net.TCPListener).SetDeadline(deadline)
	target, err := l.Accept()
	s.check(err)

	f.client, f.target = client.(*net.TCPConn), target.(*net.TCPConn)
	f.client.SetDeadline(deadline)
	f.target.SetDeadline(deadline)
	s.keep(f.client)
	s.keep(f.target)

	// The target has a connection before the route's other end knows of it.
	for _, way := range [][2]*net.TCPConn{{f.client, f.target}, {f.target, f.client}} {
		io.WriteString(way[0], "x")
		_, err = way[1].Read(make([]byte, 1))
		s.check(err)
	}
	return f
}

// readToEnd describes what arrives until the sender closes its direction.
func readToEnd(c net.Conn) string {
	got, err := io.ReadAll(io.LimitReader(c, int64(len(payload))+1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return describe(string(got)) + " without an end"
	}
	return describe(string(got))
}

func sendAndHalfClose(from, to *net.TCPConn) string {
	go func() { // this goroutine ends with the connection's deadline
		io.WriteString(from, payload)
		from.CloseWrite()
	}()
	return readToEnd(to)
}

// fill repeats the payload until a write makes no progress, and returns the number of bytes. On a busy computer, that can
// happen before the route is full, which makes a scene easier but never fails it.
func fill(c *net.TCPConn) (sent int) {
	defer c.SetWriteDeadline(time.Now().Add(pollLimit))
	c.SetWriteBuffer(64 << 10)
	for {
		c.SetWriteDeadline(time.Now().Add(150 * time.Millisecond))
		n, _ := io.WriteString(c, payload[sent%len(payload):])
		if n == 0 {
			return sent
		}
		sent += n
	}
}

// dieUnderEcho resets a connection whose peer is an echo server that is blocked in a write.
func dieUnderEcho(dying, echo *net.TCPConn) string {
	ended := make(chan error, 1)
	go func() { // this goroutine ends with the connection's deadline
		_, err := io.Copy(struct{ io.Writer }{echo}, echo)
		ended <- err
	}()

	fill(dying)
	reset(dying)
	if errors.Is(<-ended, os.ErrDeadlineExceeded) {
		return "the connection stayed open"
	}
	return "the connection ended"
}

// closeBeforeSlowReader closes the sender while every buffer on the route is full. The reader has closed its own direction, so
// the sender's side sees a finished connection long before the last byte arrives.
func closeBeforeSlowReader(sender, reader *net.TCPConn) string {
	reader.CloseWrite()
	if got := readToEnd(sender); got != `""` {
		return got
	}

	sent := fill(sender)
	sender.Close()

	got, err := io.ReadAll(reader)
	if want := strings.Repeat(payload, sent/len(payload)+1)[:sent]; string(got) != want || err != nil {
		return fmt.Sprintf("%d of %d bytes, error %v", len(got), sent, err)
	}
	return "everything"
}

// writeUntilEnded sends scripts that a shell on the route would run. Each has 16 bytes, so that no buffer cuts one in two.
func writeUntilEnded(c net.Conn) string {
	for scripts := strings.Repeat("13\ntouch ~/ran  ", 4096); ; {
		if _, err := io.WriteString(c, scripts); errors.Is(err, os.ErrDeadlineExceeded) {
			return "the connection stayed open"
		} else if err != nil {
			return "the connection ended"
		}
	}
}

func reset(c *net.TCPConn) {
	c.SetLinger(0)
	c.Close()
}
