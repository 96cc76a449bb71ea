package ssh

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/socket"
)

const (
	// relayKeyExchangeTimeout limits the key exchange. The depot may join a stream that the machine has lost, and a new attempt is
	// then quicker than waiting.
	relayKeyExchangeTimeout = 10 * time.Second
	// relayKeepaliveInterval is shorter than that of a link, because the depot may not pass on the loss of the machine's side.
	relayKeepaliveInterval = 15 * time.Second
)

// DialRelay logs in over the stream that join() returns. The connection has only channels to the agent.
func DialRelay(ctx context.Context, m *wire.RelayClientPass, join func(context.Context, *wire.RelayClientPass) (net.Conn, error)) (*Conn, error) {
	authority, err := ssh.NewPublicKey(ed25519.PublicKey(m.AuthorityPublicKey))
	if err != nil || len(m.LoginKeySeed) != ed25519.SeedSize {
		return nil, errors.New("the keys for the relayed connection are corrupt")
	}
	stream, err := join(ctx, m)
	if err != nil {
		return nil, err
	}
	return logInAtRelay(ctx, stream, m, authority)
}

func logInAtRelay(ctx context.Context, stream net.Conn, m *wire.RelayClientPass, authority ssh.PublicKey) (*Conn, error) {
	c := &Conn{WasPinned: true, relayMachineName: m.MachineName, rawStream: stream, activity: &activityConn{Conn: stream}, notef: func(string, ...any) {},
		Config: &sshconfig.Config{HostName: m.MachineName, ServerAliveInterval: relayKeepaliveInterval}, closeCalled: make(chan struct{})}
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(m.LoginKeySeed))
	if err != nil {
		return nil, err
	}

	errOtherKey := fault.New(fault.HostKey, "host_key_changed", "the other end of the relayed connection does not have the signing key of %s", m.MachineName).
		WithHint("fleet did not send anything; the depot may be compromised\nif the machine has a new key, record it again; see fleet help host audience")
	conf := &ssh.ClientConfig{
		User:              wire.RelaySubcommand,
		Auth:              []ssh.AuthMethod{ssh.PublicKeys(signer)},
		ClientVersion:     "SSH-2.0-fleet",
		HostKeyAlgorithms: []string{ssh.CertAlgoED25519v01},
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			if !isValidRelayHostKey(key, authority, m.HostKey) {
				return errOtherKey
			}
			stream.SetDeadline(time.Time{})
			return nil
		},
	}

	if err := setAlgorithms(conf, c.Config); err != nil {
		return nil, err
	}

	limited, cancel := context.WithTimeout(ctx, authTimeout)
	defer cancel()

	stop := context.AfterFunc(limited, func() { stream.Close() })
	stream.SetDeadline(time.Now().Add(relayKeyExchangeTimeout))
	timed := &rttConn{Conn: socket.JoinSSHPackets(newBufferedConn(c.activity))}    // fleet prefers the ciphers that this needs
	conn, channels, requests, err := ssh.NewClientConn(timed, m.MachineName, conf) // it closes the stream after an error
	stop()

	switch {
	case errors.Is(err, errOtherKey):
		return nil, errOtherKey
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		return nil, ctx.Err()
	case err != nil:
		return nil, fault.New(fault.Unreachable, wire.CodeNotAtDepot, "%s is not responding through the depot: %w", m.MachineName, err)
	}

	c.client = ssh.NewClient(conn, channels, requests)
	c.startMonitoring(timed.finishMedianRTT())
	return c, nil
}

// isValidRelayHostKey reports whether a host key has a certificate of the relay's authority, and is the recorded key, if
// there is one.
func isValidRelayHostKey(key, authority ssh.PublicKey, recorded string) bool {
	cert, isCert := key.(*ssh.Certificate)
	if !isCert || cert.CertType != ssh.HostCert || !bytes.Equal(cert.SignatureKey.Marshal(), authority.Marshal()) {
		return false
	}
	if new(ssh.CertChecker).CheckCert(wire.RelaySubcommand, cert) != nil {
		return false
	}
	return recorded == "" || recorded == string(bytes.TrimSpace(ssh.MarshalAuthorizedKey(cert.Key)))
}

// IsRelay reports whether DialRelay has opened the connection.
func (c *Conn) IsRelay() bool { return c.relayMachineName != "" }

// dialAtRelay opens a stream to one of the agent's sockets, which the machine knows by their names.
func (a *AgentdDialer) dialAtRelay(ctx context.Context, socket string) (net.Conn, error) {
	conn, err := a.conn.DialUnix(ctx, socket)
	if refused, isRefusal := errors.AsType[*ssh.OpenChannelError](err); isRefusal {
		return nil, fault.New(fault.Unreachable, "agent_down", "cannot reach the agent of %s: %s", a.conn.relayMachineName, refused.Message)
	}
	return conn, err
}
