package server

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	xssh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
)

// serveAgent answers each request on a socket channel with a token, or with the identity of the machine.
func serveAgent(request xssh.NewChannel, machine string) {
	if request.ChannelType() == "session" {
		request.Reject(xssh.Prohibited, "")
		return
	}

	channel, requests, err := request.Accept()
	if err != nil {
		return
	}
	defer channel.Close()

	go xssh.DiscardRequests(requests)
	for in := bufio.NewReader(channel); ; {
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		r.Body.Close()
		body, _ := json.Marshal(wire.Identity{Level: wire.CurrentLevel, MachineID: machine, ConfirmedRow: &wire.ConfirmedRecord{MachineID: machine}})
		if r.URL.Path == wire.PathTokens {
			body, _ = json.Marshal(wire.MintTokenAnswer{Token: "fa_new"})
		}
		fmt.Fprintf(channel, "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	}
}

// agentAt returns the state for the machine m_1, on a connection that leads to the given machine.
func agentAt(t *testing.T, machine string) *agentdState {
	conn := connToAgent(t, machine, func(c net.Conn) net.Conn { return c })
	g := &agentdState{server: new(Server), machineID: "m_1", conn: conn, dialer: ssh.NewAgentdDialer(conn, agentpath.Dirs{Runtime: "/run"}, "", t.Logf)}
	t.Cleanup(g.closeSpares)
	t.Cleanup(g.server.wg.Wait)
	return g
}

// connToAgent logs in at a new SSH server, whose end of the connection passes through wrap().
func connToAgent(t *testing.T, machine string, wrap func(net.Conn) net.Conn) *ssh.Conn {
	key, keyErr := xssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(keyErr, err); err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	conf := &xssh.ServerConfig{NoClientAuth: true}
	conf.AddHostKey(key)
	go func() { // ends with the connection
		c, err := l.Accept()
		if err != nil {
			return
		}

		_, channels, requests, err := xssh.NewServerConn(wrap(c), conf)
		if err != nil {
			return
		}

		go xssh.DiscardRequests(requests)
		for request := range channels {
			go serveAgent(request, machine)
		}
	}()

	conn, err := ssh.Dial(t.Context(), ssh.DialParams{
		Config: &sshconfig.Config{HostName: "box", Port: 22, User: "dana"},
		Pins:   hostkey.OpenStore(t.TempDir()),
		Dial:   func(context.Context, *sshconfig.Config) (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	if err := conn.PinHostKey(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestNewConnectionGivesTokenOnlyAfterMatch(t *testing.T) { // R5
	for machine, want := range map[string]string{"m_1": "", "m_2": "row_mismatch"} {
		token, _, err := agentAt(t, machine).clientToken(t.Context(), "", false)
		if fault.CodeOf(err) != want || token.Empty() != (want != "") {
			t.Errorf("%s: got %v, empty token %t; want code %q", machine, err, token.Empty(), want)
		}
	}
}

func TestMatchIsRepeatedAfterOneMinute(t *testing.T) { // R5
	for machine, keeps := range map[string]bool{"m_1": true, "m_2": false} {
		g := agentAt(t, machine)
		for round := range 2 {
			g.token = secret.FromString("fa_old")
			g.verifiedAt = time.Now().Add(-61 * time.Second)
			if _, _, err := g.clientToken(t.Context(), "", false); err != nil {
				t.Fatal(err)
			}
			g.server.wg.Wait()
			if g.token.Empty() == keeps {
				t.Errorf("%s, round %d: want token kept %t", machine, round, keeps)
			}
		}
	}
}

func TestRelayedConnectionTriggersNoUpdate(t *testing.T) { // R50
	for _, hello := range []mux.Hello{{}, {RelayPass: new(wire.RelayClientPass)}} {
		g, updated := agentAt(t, "m_1"), false
		g.firstHello = hello
		g.server.AutoUpdate = func(context.Context, UpdateTarget) { updated = true }
		g.startAutoUpdate("1.0.0")
		g.server.wg.Wait()
		if relayed := hello.RelayPass != nil; updated == relayed {
			t.Errorf("relayed %t: got update %t", relayed, updated)
		}
	}
}
