package proxyjump

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// login logs in to a hop over conn.
func (r *route) login(ctx context.Context, hop sdk.Hop, conn net.Conn) (*ssh.Client, error) {
	algorithms, err := r.th.HostKeyAlgorithms(ctx, hop.ID)
	if err != nil {
		return nil, err
	}
	signer := &signer{th: r.th, hop: hop.ID}
	defer signer.close()
	login := &sshlogin.Login{Signers: func() ([]ssh.Signer, error) { return signer.keys(ctx) }}
	keyed, judged := make(chan struct{}), make(chan struct{})
	// HostKeyCallback runs at every key exchange, but must close each channel only once.
	var first, second sync.Once
	conf := &ssh.ClientConfig{
		User:              hop.User,
		ClientVersion:     "SSH-2.0-fleet",
		HostKeyAlgorithms: algorithms,
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			first.Do(func() { close(keyed) })
			// The host process may ask a person whether to accept the key, which takes time. This call is
			// therefore limited by the overall dial timeout rather than by loginTime.
			err := r.th.VerifyHostKey(ctx, hop.ID, key.Marshal(), address(hop))
			second.Do(func() { close(judged) })
			return err
		},
		AuthCallback: login.Next,
	}
	conf.KeyExchanges, conf.Ciphers, conf.MACs = hop.KeyExchanges, hop.Ciphers, hop.MACs

	type result struct {
		client *ssh.Client
		err    error
	}
	done := make(chan result, 1)
	watched := &sshlogin.Conn{Conn: conn}
	go func() { // this goroutine ends when the handshake ends; closing conn ends the handshake
		c, chans, reqs, err := ssh.NewClientConn(watched, address(hop), conf)
		if err != nil {
			done <- result{err: err}
			return
		}
		done <- result{client: ssh.NewClient(c, chans, reqs)}
	}()
	limit := patience(hop)
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case r := <-done:
			if r.err != nil {
				if hung := watched.HungUp(r.err); hung != nil {
					return nil, hung
				}
				return nil, words(r.err)
			}
			return r.client, nil
		case <-keyed:
			keyed = nil
			timer.Stop()
			continue
		case <-judged:
			judged, limit = nil, loginTime
			timer.Reset(limit)
			continue
		case <-timer.C:
			err = fmt.Errorf("the SSH handshake did not finish within %s", limit)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		conn.Close()
		if r := <-done; r.client != nil {
			r.client.Close()
		}
		return nil, err
	}
}

// words() returns an error without the prefix that the SSH library adds.
func words(err error) error {
	if inner := errors.Unwrap(err); inner != nil {
		return inner
	}
	return err
}

// signer signs the login to one hop by using an ssh-agent. It connects to the agent lazily, after the host key
// has been accepted.
type signer struct {
	th   sdk.TransportHost
	hop  string
	conn net.Conn
}

func (s *signer) keys(ctx context.Context) ([]ssh.Signer, error) {
	path, err := s.th.AgentSocket(ctx, s.hop)
	if err != nil || path == "" {
		return nil, err
	}
	var d net.Dialer
	if s.conn, err = d.DialContext(ctx, "unix", path); err != nil {
		return nil, fmt.Errorf("cannot connect to the ssh-agent that fleet provides for this login: %w", err)
	}
	return agent.NewClient(s.conn).Signers()
}

func (s *signer) close() {
	if s.conn != nil {
		s.conn.Close()
	}
}
