package relay

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// fakeMachine has a depot that joins the streams from a channel, and an agent that echoes the relay's header.
type fakeMachine struct {
	streams   chan net.Conn
	unreached error
}

func (f *fakeMachine) connectToDepot(context.Context) (waitingStream, error) { return f, f.unreached }
func (f *fakeMachine) reasonToExit() *exitReason                             { return nil }

func (f *fakeMachine) AwaitPeer(ctx context.Context) (net.Conn, error) {
	select {
	case stream := <-f.streams:
		return stream, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type halfCloser struct{ net.Conn }

func (h halfCloser) CloseWrite() error { return h.Close() }

func (f *fakeMachine) dialAgent(context.Context, string) (net.Conn, error) {
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		for requests := bufio.NewReader(far); ; {
			r, err := http.ReadRequest(requests)
			if err != nil {
				return
			}
			io.WriteString(far, "HTTP/1.1 204 No Content\r\nSeen: "+r.Header.Get(wire.HeaderRelay)+"\r\n\r\n")
		}
	}()

	return halfCloser{near}, nil
}

func newKey() ssh.Signer {
	_, key, _ := ed25519.GenerateKey(nil)
	signer, _ := ssh.NewSignerFromKey(key)
	return signer
}

// begin holds a relay. wait() returns how it has ended, and how long it has lasted.
func begin(t *testing.T, f *fakeMachine, clientKey ssh.Signer) (wait func() (*exitReason, time.Duration)) {
	f.streams = make(chan net.Conn)
	m := &relay{sessionID: "s_meeting", lifetime: wire.RelayLifetime, sshConfig: serverConfig(newKey(), clientKey.PublicKey()), host: f, log: io.Discard}
	ended := make(chan *exitReason, 1)
	began := time.Now()
	go func() { ended <- m.run(t.Context()) }()
	return func() (*exitReason, time.Duration) { return <-ended, time.Since(began) }
}

func (f *fakeMachine) logIn(key ssh.Signer) (*ssh.Client, error) {
	person, left := net.Pipe()
	right, machine := net.Pipe()
	relay := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}

	go relay(left, right)
	go relay(right, left)
	f.streams <- machine
	config := &ssh.ClientConfig{Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}, HostKeyCallback: ssh.InsecureIgnoreHostKey()}
	conn, channels, requests, err := ssh.NewClientConn(person, "machine", config)
	if err != nil {
		return nil, err
	}

	return ssh.NewClient(conn, channels, requests), nil
}

// ask sends a request that claims another relay. It leaves the stream open.
func ask(client *ssh.Client, socket, call string) (*http.Response, error) {
	stream, err := client.Dial("unix", socket)
	if err != nil {
		return nil, err
	}
	io.WriteString(stream, call+" HTTP/1.1\r\nHost: agent\r\n"+wire.HeaderRelay+": other\r\n\r\n")
	return http.ReadResponse(bufio.NewReader(stream), nil)
}

func TestOnlyUseKeepsRelayOpen(t *testing.T) { // R50
	synctest.Test(t, func(t *testing.T) {
		f, clientKey := &fakeMachine{}, newKey()
		wait := begin(t, f, clientKey)
		if _, err := f.logIn(newKey()); err == nil {
			t.Error("a stranger has logged in")
		}

		client, err := f.logIn(clientKey)
		if err == nil {
			_, err = client.Dial("unix", agentpath.AgentSocket)
		}

		if end, after := wait(); err != nil || end.code != 0 || after != wire.RelayIdleTimeout {
			t.Errorf("%v: ended after %v: %v", err, after, end)
		}
	})
}

func TestRelayReachesOnlyAgentForEightHours(t *testing.T) { // R50
	synctest.Test(t, func(t *testing.T) {
		f, clientKey := &fakeMachine{}, newKey()
		wait := begin(t, f, clientKey)
		client, err := f.logIn(clientKey)
		if err != nil {
			t.Fatal(err)
		}

		_, session := client.NewSession()
		_, port := client.Dial("tcp", "127.0.0.1:80")
		_, socket := client.Dial("unix", "../"+agentpath.AgentSocket)

		_, stop := ask(client, agentpath.MintSocket, "POST "+wire.PathStop)
		if session == nil || port == nil || socket == nil || stop == nil {
			t.Errorf("want four refusals, got %v, %v, %v, %v", session, port, socket, stop)
		}

		if granted, _, err := client.SendRequest(wire.GatewayLogin, true, nil); granted || err != nil {
			t.Errorf("want a refusal of the gateway's request, got %v, %v", granted, err)
		}
		if answer, err := ask(client, agentpath.MintSocket, "GET "+wire.PathIdentity); err != nil || answer.Header.Get("Seen") != "s_meeting" {
			t.Errorf("want a request that names the meeting, got %v, %v", answer, err)
		}
		if end, after := wait(); after != wire.RelayLifetime {
			t.Errorf("ended after %v: %v", after, end)
		}
	})
}

func TestMachineGivesUpOnDepotThatItNeverReaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end, after := begin(t, &fakeMachine{unreached: errors.New("no route")}, newKey())()
		if end.code != wire.ExitRelayNoDepot || after > 2*firstConnectTimeout {
			t.Errorf("ended after %v: %v", after, end)
		}
	})
}

func FuzzPlan(f *testing.F) {
	f.Add(`{"key":"` + strings.TrimSpace(string(ssh.MarshalAuthorizedKey(newKey().PublicKey()))) + `","key_seed":"a","audience":"b","authority":"AAAA"}`)
	f.Fuzz(func(t *testing.T, plan string) {
		if m, err := newRelay(strings.NewReader(plan), wire.NewSessionID()); (m == nil) == (err == nil) {
			t.Errorf("got %v and %v", m, err)
		}
	})
}
