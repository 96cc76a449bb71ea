package server

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"io"
	"net"
	"testing"

	xssh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// A login can take minutes. The person can remove the pin of the host meanwhile.
func TestPinRemovedDuringLoginRefusesConnection(t *testing.T) { // R2, R32
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	host, err := xssh.NewSignerFromKey(key)
	if err != nil {
		t.Fatal(err)
	}

	conf := &xssh.ServerConfig{NoClientAuth: true}
	conf.AddHostKey(host)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	go func() { // this goroutine ends when l closes
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}

			if _, channels, requests, err := xssh.NewServerConn(c, conf); err == nil {
				go xssh.DiscardRequests(requests)
				go func() {
					for c := range channels {
						c.Reject(xssh.Prohibited, "")
					}
				}()
			}
		}
	}()

	pins := hostkey.OpenStore(t.TempDir())
	s, connect := serving(t, func(ctx context.Context, route *sshconfig.Chain, _ func(string, ...any), _ io.Writer) (*ssh.Conn, error) {
		return ssh.Dial(ctx, ssh.DialParams{Config: route.Target, Pins: pins, Dial: func(context.Context, *sshconfig.Config) (net.Conn, error) {
			return net.Dial("tcp", l.Addr().String())
		}})
	}, nil)

	s.CheckHostKeyPins = func(c *ssh.Conn, _ *sshconfig.Chain, _ string) (string, bool) {
		return "stamp", c.IsHostKeyStillPinned()
	}
	c := connect()
	ask(t, c, true)

	var a mux.Answer
	if err := mux.ReadMessage(c, &a); err != nil || a.Error == nil || a.Error.Code != "host_key_changed" {
		t.Errorf(`ReadMessage: got %+v, error %v; want Error set, Error.Code = "host_key_changed" and no error`, a, err)
	}
}

func TestChangedPinOrLogoutClosesConnection(t *testing.T) { // R32
	for name, c := range map[string]struct {
		pinned bool
		logout string
	}{
		"unaffected":  {true, "other"},
		"changed pin": {false, "other"},
		"logout":      {true, "own"},
	} {
		g := agentAt(t, "m_1")
		s := New(Config{CheckHostKeyPins: func(*ssh.Conn, *sshconfig.Chain, string) (string, bool) { return "", c.pinned }})
		w := &sharedConn{server: s, sshRoute: new(sshconfig.Chain), conn: g.conn, agentdStates: map[agentdKey]*agentdState{{plane: "own"}: g}}
		s.conns["box"] = w
		s.maintainConn(w, false)
		s.closePlaneConns(c.logout)
		s.wg.Wait()
		if kept := name == "unaffected"; (w.liveConn() != nil) != kept || (len(w.agentdStates) > 0) != kept {
			t.Errorf("%s: got open %t, with %d tokens", name, w.liveConn() != nil, len(w.agentdStates))
		}
	}
}
