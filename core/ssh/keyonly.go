package ssh

import (
	"context"
	"errors"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// hostKeySeenError is the error that aborts a handshake once the host key is known, before the login.
type hostKeySeenError struct{ peer *Peer }

func (hostKeySeenError) Error() string { return "the connection was opened only to read the host key" }

// FetchHostKey connects like Connect, but hangs up as soon as the target has signed the key exchange with its host key. It
// logs in to the jump hosts, but not to the target. The caller can pin the key with DecideHostKey and Peer.PinHostKey.
func (connector *Connector) FetchHostKey(ctx context.Context, host string, flags sshconfig.Flags, c HostKeyOptions) (*Peer, error) {
	c.stopAtHostKey = true
	_, err := connector.Connect(ctx, host, flags, &c)
	if seen, ok := errors.AsType[hostKeySeenError](err); ok {
		return seen.peer, nil
	}
	return nil, err
}
