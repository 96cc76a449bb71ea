package install

import (
	"context"

	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh"
)

// ConnectAndVerifyHost takes the first two steps of an install, and returns the connection, which the caller must close. It
// uses only the options Host, SSHFlags, Sudo and HostKeyConfirmation.
func (e *Env) ConnectAndVerifyHost(ctx context.Context, o Options) (*ssh.Conn, error) {
	p := e.NewStepRunner(o.Host)
	conn := e.newOwnedSSH(o.Host, o.SSHFlags)
	conn.sudo = o.Sudo
	contact := firstContact{conn, o.HostKeyConfirmation, p.Result}
	err := p.RunSteps(ctx, []steps.NamedStep{{Name: "connect", Do: contact.connect}, {Name: "host-key", Do: contact.confirmHostKey}})
	if err != nil {
		conn.close()
		return nil, err
	}
	return conn.Conn, nil
}
