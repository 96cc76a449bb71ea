package ssh

import (
	"context"
	"errors"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// keySeen is the error that aborts a handshake once the host key is known, before the login.
type keySeen struct{ peer *Peer }

func (keySeen) Error() string { return "the connection was opened only to read the host key" }

// HostKey connects like Connect, but hangs up as soon as the target has signed the key exchange with its host key. It
// logs in to the jump hosts, but not to the target. The caller can pin the key with Decide and Peer.Confirm.
func (k *Connector) HostKey(ctx context.Context, host string, flags sshconfig.Flags, c Confirmation) (*Peer, error) {
	c.keyOnly = true
	_, err := k.Connect(ctx, host, flags, &c)
	if seen := (keySeen{}); errors.As(err, &seen) {
		return seen.peer, nil
	}
	return nil, err
}
