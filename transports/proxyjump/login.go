package proxyjump

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// login logs in to a hop over conn, and stores the hop's host key in l.
func (r *route) login(ctx context.Context, hop sdk.Hop, l *jumpHostLink, conn net.Conn, algorithms []string) (client *ssh.Client, _ error) {
	banner := &sshlogin.Banner{Server: userAtHostPort(hop), Show: func(text string) { r.transportHost.Output(ctx, []byte(text)) }}
	defer func() { banner.End(client == nil && ctx.Err() == nil) }()

	signer := &agentSigner{transportHost: r.transportHost, hopID: hop.ID}
	defer signer.close()

	watched := &sshlogin.Conn{Conn: activityConn{conn, l}}
	login := &sshlogin.Login{}
	login.Signers = func() ([]ssh.Signer, error) {
		return signer.dialAndListSigners(ctx, watched.Binding(login.SessionID()))
	}
	keyed, judged := make(chan struct{}), make(chan struct{})
	var accepted []byte

	conf := &ssh.ClientConfig{
		User:              hop.User,
		ClientVersion:     "SSH-2.0-fleet",
		HostKeyAlgorithms: algorithms,
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			// As in ssh, the server must present the same key at every later key exchange.
			if accepted != nil {
				if !bytes.Equal(accepted, key.Marshal()) {
					return errors.New("the host key changed during the connection")
				}
				return nil
			}

			accepted = key.Marshal()
			close(keyed)
			defer close(judged)

			// The host process may ask a person whether to accept the key, which takes time. This call is
			// therefore limited by the overall dial timeout rather than by loginTimeout.
			err := r.transportHost.VerifyHostKey(ctx, hop.ID, accepted, hopAddress(hop))
			l.hostKeyRefused.Store(err != nil)
			return err
		},
		AuthCallback:   login.Next,
		BannerCallback: banner.Add,
	}

	conf.KeyExchanges, conf.Ciphers, conf.MACs = hop.KeyExchanges, hop.Ciphers, hop.MACs

	type result struct {
		client *ssh.Client
		err    error
	}

	done := make(chan result, 1)
	go func() { // this goroutine ends when the handshake ends; closing conn ends the handshake
		c, chans, reqs, err := ssh.NewClientConn(watched, hopAddress(hop), conf)
		if err != nil {
			done <- result{err: err}
			return
		}
		done <- result{client: ssh.NewClient(c, chans, reqs)}
	}()

	limit := connectTimeoutFor(hop)
	timer := time.NewTimer(limit)
	defer timer.Stop()

	awaitKey, awaitVerdict := keyed, judged
	for {
		var err error
		select {
		case r := <-done:
			if r.err != nil {
				if hung := watched.HungUp(r.err); hung != nil {
					return nil, hung
				}
				return nil, unwrapOnce(r.err)
			}
			l.hostKey = accepted
			return r.client, nil
		case <-awaitKey:
			awaitKey = nil
			timer.Stop()
			continue
		case <-awaitVerdict:
			awaitKey, awaitVerdict = nil, nil
			limit = loginTimeout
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

// unwrapOnce returns an error without the prefix that the SSH library adds.
func unwrapOnce(err error) error {
	if inner := errors.Unwrap(err); inner != nil {
		return inner
	}
	return err
}

// agentSigner signs the login to one hop by using an ssh-agent. It connects to the agent lazily, after the host key
// has been accepted.
type agentSigner struct {
	transportHost sdk.TransportHost
	hopID         string
	sshAgentConn  net.Conn
}

func (s *agentSigner) dialAndListSigners(ctx context.Context, binding []byte) ([]ssh.Signer, error) {
	path, err := s.transportHost.AgentSocket(ctx, s.hopID)
	if err != nil || path == "" {
		return nil, err
	}
	var d net.Dialer
	if s.sshAgentConn, err = d.DialContext(ctx, "unix", path); err != nil {
		return nil, fmt.Errorf("cannot connect to fleet's ssh-agent: %w", err)
	}
	client := agent.NewClient(s.sshAgentConn)
	client.Extension(sshlogin.BindExtension, binding) // ignore a refusal: only keys from ssh-add -h need the binding
	return client.Signers()
}

func (s *agentSigner) close() {
	if s.sshAgentConn != nil {
		s.sshAgentConn.Close()
	}
}
