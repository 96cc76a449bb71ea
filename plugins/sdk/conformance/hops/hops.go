// Package hops provides the fixtures for the transport checks: SSH servers on the loopback interface as jump
// hosts, and a TransportHost that knows their keys, signs logins and records what the transport reports.
//
// The package must not know which transport is tested, and must not depend on fleet's internals.
package hops

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/plugins/sdk"
)

// user is the account name for every jump host.
const user = "conformance"

// Host is a TransportHost with its own jump hosts. The jump hosts run until Close is
// called.
type Host struct {
	sdk.NoTransportHost
	socketDir        string
	keyring          agent.Agent
	hops             []*jumpServer
	sshAgentListener net.Listener
	wg               sync.WaitGroup

	mu                 sync.Mutex
	refusedKeyHopID    string
	proxyCommandOutput []byte
	lostHopID          string
	reportArrived      chan struct{} // closed and replaced each time the transport reports output or a lost connection
}

// jumpServer is one jump host.
type jumpServer struct {
	id       string
	listener net.Listener
	hostKey  ssh.PublicKey
	config   *ssh.ServerConfig

	mu            sync.Mutex
	conns         map[net.Conn]bool
	loginAttempts int
	closed        bool
}

// New starts n jump hosts.
func New(n int) (_ *Host, err error) {
	h := &Host{keyring: agent.NewKeyring(), reportArrived: make(chan struct{})}
	defer func() {
		if err != nil {
			h.Close()
		}
	}()

	// Create the directory directly in /tmp, because the path of a UNIX socket must be short.
	if h.socketDir, err = os.MkdirTemp("/tmp", "fc"); err != nil {
		return nil, fmt.Errorf("cannot create a directory for sockets: %w", err)
	}

	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}

	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		return nil, err
	}

	if err := h.keyring.Add(agent.AddedKey{PrivateKey: key}); err != nil {
		return nil, err
	}
	if h.sshAgentListener, err = net.Listen("unix", filepath.Join(h.socketDir, "agent")); err != nil {
		return nil, err
	}

	h.wg.Go(h.serveSSHAgent)
	for i := range n {
		one, err := startHop(fmt.Sprintf("hop-%d", i+1), signer.PublicKey())
		if err != nil {
			return nil, err
		}
		h.hops = append(h.hops, one)
		h.wg.Go(func() { one.acceptLoop(&h.wg) })
	}

	return h, nil
}

// Close stops the jump hosts and closes every connection through them.
func (h *Host) Close() error {
	for _, one := range h.hops {
		one.close()
	}
	if h.sshAgentListener != nil {
		h.sshAgentListener.Close()
	}
	h.wg.Wait()
	return os.Remove(h.socketDir) // closing the listener has removed its socket
}

// Hops returns the jump hosts, starting with the one to connect to first.
func (h *Host) Hops() []sdk.Hop {
	var out []sdk.Hop
	for _, one := range h.hops {
		out = append(out, sdk.Hop{ID: one.id, Host: "127.0.0.1", Port: one.listener.Addr().(*net.TCPAddr).Port, User: user})
	}
	return out
}

// Refuse makes VerifyHostKey reject the given jump host's key. Pass "" to accept all keys again.
func (h *Host) Refuse(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refusedKeyHopID = id
}

// Logins returns how many login attempts a jump host has received.
func (h *Host) Logins(id string) int {
	one := h.findHop(id)
	if one == nil {
		return 0
	}
	one.mu.Lock()
	defer one.mu.Unlock()
	return one.loginAttempts
}

// Drop closes every connection to and from the given jump host.
func (h *Host) Drop(id string) {
	if one := h.findHop(id); one != nil {
		one.closeConns()
	}
}

// LostAt waits until the transport reports a lost connection, and returns the ID of
// the jump host.
func (h *Host) LostAt(ctx context.Context) string {
	return h.await(ctx, func() (string, bool) { return h.lostHopID, h.lostHopID != "" })
}

// Heard waits until the transport reports output from a ProxyCommand, and returns all output so far.
func (h *Host) Heard(ctx context.Context) string {
	return h.await(ctx, func() (string, bool) { return string(h.proxyCommandOutput), len(h.proxyCommandOutput) > 0 })
}

func (h *Host) await(ctx context.Context, get func() (string, bool)) string {
	for {
		h.mu.Lock()
		got, ok := get()
		changed := h.reportArrived
		h.mu.Unlock()

		if ok {
			return got
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return ""
		}
	}
}

func (h *Host) updateAndNotify(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
	close(h.reportArrived)
	h.reportArrived = make(chan struct{})
}

func (h *Host) findHop(id string) *jumpServer {
	for _, one := range h.hops {
		if one.id == id {
			return one
		}
	}
	return nil
}

// HostKeyAlgorithms returns the algorithm of the jump hosts' keys.
func (h *Host) HostKeyAlgorithms(_ context.Context, id string) ([]string, error) {
	if h.findHop(id) == nil {
		return nil, fmt.Errorf("%w: no hop %q", sdk.ErrInvalid, id)
	}
	return []string{ssh.KeyAlgoED25519}, nil
}

// VerifyHostKey accepts a jump host's key unless Refuse was called for that host.
func (h *Host) VerifyHostKey(_ context.Context, id string, key []byte, _ string) error {
	one := h.findHop(id)
	if one == nil {
		return fmt.Errorf("%w: no hop %q", sdk.ErrInvalid, id)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if id == h.refusedKeyHopID || string(key) != string(one.hostKey.Marshal()) {
		return fmt.Errorf("%w: the host key of %s is not confirmed", sdk.ErrDenied, id)
	}
	return nil
}

// AgentSocket returns the socket path of an ssh-agent whose key every jump host accepts.
func (h *Host) AgentSocket(_ context.Context, id string) (string, error) {
	if h.findHop(id) == nil {
		return "", fmt.Errorf("%w: no hop %q", sdk.ErrInvalid, id)
	}
	return h.sshAgentListener.Addr().String(), nil
}

// maxOutput is how many bytes of ProxyCommand output a Host keeps.
const maxOutput = 64 << 10

// Output records the output of a ProxyCommand.
func (h *Host) Output(_ context.Context, data []byte) {
	h.updateAndNotify(func() {
		h.proxyCommandOutput = append(h.proxyCommandOutput, data[:min(len(data), maxOutput-len(h.proxyCommandOutput))]...)
	})
}

// Lost records the ID of the jump host whose connection was lost.
func (h *Host) Lost(_ context.Context, id, _ string) {
	h.updateAndNotify(func() { h.lostHopID = id })
}

// serveSSHAgent serves the ssh-agent until its listener closes.
func (h *Host) serveSSHAgent() {
	for {
		c, err := h.sshAgentListener.Accept()
		if err != nil {
			return
		}
		h.wg.Go(func() { // this goroutine ends when the client disconnects or the deadline has passed
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(time.Minute))
			_ = agent.ServeAgent(h.keyring, c)
		})
	}
}

func startHop(id string, who ssh.PublicKey) (*jumpServer, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}

	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		return nil, err
	}

	one := &jumpServer{id: id, hostKey: signer.PublicKey(), conns: map[net.Conn]bool{}}
	one.config = &ssh.ServerConfig{PublicKeyCallback: func(m ssh.ConnMetadata, k ssh.PublicKey) (*ssh.Permissions, error) {
		one.mu.Lock()
		one.loginAttempts++
		one.mu.Unlock()
		if m.User() != user || string(k.Marshal()) != string(who.Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}

	one.config.AddHostKey(signer)
	one.listener, err = net.Listen("tcp", "127.0.0.1:0")
	return one, err
}

func (s *jumpServer) close() {
	s.listener.Close()
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.closeConns()
}

func (s *jumpServer) closeConns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.Close()
	}
}

// trackConn records a connection, so that Close and Drop can close it.
func (s *jumpServer) trackConn(c net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		c.Close()
		return false
	}
	s.conns[c] = true
	return true
}

func (s *jumpServer) closeAndUntrack(c net.Conn) {
	c.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

// acceptLoop accepts connections until the listener closes.
func (s *jumpServer) acceptLoop(wg *sync.WaitGroup) {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return
		}
		if s.trackConn(c) {
			wg.Go(func() {
				defer s.closeAndUntrack(c)
				s.serve(c)
			})
		}
	}
}

// serve serves one connection until it closes.
func (s *jumpServer) serve(c net.Conn) {
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	conn, channels, requests, err := ssh.NewServerConn(c, s.config)
	if err != nil {
		return
	}
	defer conn.Close()

	_ = c.SetDeadline(time.Time{})
	go ssh.DiscardRequests(requests) // this goroutine ends when the connection closes
	var wg sync.WaitGroup
	defer wg.Wait()

	for ch := range channels {
		// This is the payload of a request to open a direct-tcpip channel (RFC 4254, section 7.2).
		var to struct {
			Host       string
			Port       uint32
			Origin     string
			OriginPort uint32
		}
		if ch.ChannelType() != "direct-tcpip" || ssh.Unmarshal(ch.ExtraData(), &to) != nil || to.Port > 65535 {
			_ = ch.Reject(ssh.UnknownChannelType, "this server only forwards connections")
			continue
		}

		wg.Go(func() {
			far, err := net.DialTimeout("tcp", net.JoinHostPort(to.Host, strconv.Itoa(int(to.Port))), 10*time.Second)
			if err != nil {
				_ = ch.Reject(ssh.ConnectionFailed, err.Error())
				return
			}

			if !s.trackConn(far) {
				_ = ch.Reject(ssh.ConnectionFailed, "the server is shutting down")
				return
			}
			defer s.closeAndUntrack(far)

			near, requests, err := ch.Accept()
			if err != nil {
				return
			}
			defer near.Close()

			go ssh.DiscardRequests(requests) // this goroutine ends when the channel closes
			forward(near, far.(*net.TCPConn))
		})
	}
}

// forward copies data in both directions. If one side stops sending, the other side can still
// send the rest of its data.
func forward(near ssh.Channel, far *net.TCPConn) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(far, near)
		_ = far.CloseWrite()
	}()
	_, _ = io.Copy(near, far)
	_ = near.CloseWrite()
	<-done
}
