package ssh_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/hostshell"
)

// silent starts an SSH server that answers keepalives. It passes every new channel to channel(),
// and answers no other request. hangUp() ends the connection at the server.
func silent(t *testing.T, channel func(ssh.NewChannel)) (c *fleetssh.Conn, hangUp func()) {
	t.Helper()
	params, hangUp := inProcess(t, ssh.Config{}, channel)
	params.Config.ServerAliveInterval = time.Second
	params.Config.ServerAliveCountMax = 1

	c, err := fleetssh.Dial(t.Context(), params)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })

	if err := c.PinHostKey(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}

	return c, hangUp
}

// inProcess returns the parameters for one connection to such a server, which offers these algorithms.
func inProcess(t *testing.T, algorithms ssh.Config, channel func(ssh.NewChannel)) (_ fleetssh.DialParams, hangUp func()) {
	t.Helper()
	_, k, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	host, err := ssh.NewSignerFromKey(k)
	if err != nil {
		t.Fatal(err)
	}

	conf := &ssh.ServerConfig{Config: algorithms, NoClientAuth: true}
	conf.AddHostKey(host)
	var server net.Conn

	dial := func(context.Context, *sshconfig.Config) (net.Conn, error) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()

		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			return nil, err
		}

		server, err = l.Accept()
		if err != nil {
			return nil, err
		}

		go func() { // this goroutine ends with the connection
			defer server.Close()
			_, channels, requests, err := ssh.NewServerConn(server, conf)
			if err != nil {
				return
			}
			go ssh.DiscardRequests(requests)
			for c := range channels {
				channel(c)
			}
		}()

		return client, nil
	}

	config := &sshconfig.Config{Alias: "box", HostName: "127.0.0.1", Port: 22, User: "dana"}
	return fleetssh.DialParams{Dial: dial, Pins: hostkey.OpenStore(t.TempDir()), Notef: t.Logf, Config: config}, func() { server.Close() }
}

// A host that was taken over can answer keepalives and nothing else.
func TestCommandsEndIfHostStopsAnswering(t *testing.T) {
	script := hostshell.Script{Body: "true"}
	for name, channel := range map[string]func(ssh.NewChannel){
		"no channel": func(ssh.NewChannel) {},
		"no program": func(c ssh.NewChannel) { c.Accept() },
	} {
		for what, do := range map[string]func(context.Context, *fleetssh.Conn) error{
			"run": func(ctx context.Context, c *fleetssh.Conn) error { _, err := c.Run(ctx, script); return err },
			"stream": func(ctx context.Context, c *fleetssh.Conn) error {
				_, err := c.OpenScriptStream(ctx, script)
				return err
			},
			"sftp": func(ctx context.Context, c *fleetssh.Conn) error { return c.CheckSFTP(ctx) },
			"upload": func(ctx context.Context, c *fleetssh.Conn) error {
				_, err := c.Upload(ctx, "x", strings.NewReader("x"), 1, nil)
				return err
			},
		} {
			t.Run(name+"/"+what, func(t *testing.T) {
				t.Parallel()
				c, _ := silent(t, channel)
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()

				ended := make(chan error, 1)
				go func() { ended <- do(ctx, c) }()
				select {
				case err := <-ended:
					if err == nil || fault.Of(err).ExitStatus == 0 {
						t.Errorf("got %v, want an error with exit other than 0", err)
					}
				case <-time.After(30 * time.Second):
					t.Error("the call did not end")
				}
			})
		}
	}
}

func TestKeepaliveEndsWithConnection(t *testing.T) {
	c, hangUp := silent(t, func(ssh.NewChannel) {})
	hangUp()
	<-c.Done()
	if c.PingOrClose(time.Minute) {
		t.Error("a connection that the server has closed answers a keepalive")
	}
}

// A mux that exits cancels its requests and closes its connections at once, so either can come first.
func TestAbandonedSudoIsKilled(t *testing.T) { // R5
	for name, abandon := range map[string]func(*fleetssh.Conn, context.CancelFunc){
		"request cancelled": func(_ *fleetssh.Conn, cancel context.CancelFunc) { cancel() },
		"connection closed": func(c *fleetssh.Conn, _ context.CancelFunc) { c.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			sessions := make(chan (<-chan *ssh.Request), 1)
			c, hangUp := silent(t, func(c ssh.NewChannel) {
				_, requests, _ := c.Accept()
				sessions <- requests
			})

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ended := make(chan error, 1)
			go func() { ended <- c.BecomeRoot(ctx, nil) }()

			requests := <-sessions
			if r := <-requests; r == nil || r.Type != "exec" {
				t.Fatalf("got the request %v, want exec", r)
			}

			abandon(c, cancel)
			if r := <-requests; r == nil || r.Type != "signal" || !strings.HasSuffix(string(r.Payload), "KILL") {
				t.Errorf("got the request %v, want the signal KILL", r)
			}

			hangUp()
			if err := <-ended; err == nil {
				t.Error("an abandoned BecomeRoot succeeded")
			}
		})
	}
}
