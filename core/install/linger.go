package install

import (
	"context"
	"strconv"
	"time"

	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/hostshell"
)

// lingerTimeout is shorter than the step's timeout, so that an unanswered prompt does not fail the install.
const lingerTimeout = 3 * time.Minute

// enableLingerAsRoot enables lingering through sudo, which may prompt for a password. It uses a second connection, because a
// connection cannot return from sudo. A failure is not fatal: the install ends with the command to run instead.
func (op *installer) enableLingerAsRoot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lingerTimeout)
	defer cancel()

	env := *op.env
	prompted := false
	env.BecomeRootWithPassword = func(ctx context.Context, c *ssh.Conn) error {
		prompted = true
		op.env.PrintLingerSudoNotice("To keep the agent and its sessions running after you log out, fleet must enable lingering as root.")
		return op.env.BecomeRootWithPassword(ctx, c)
	}

	root := env.newOwnedSSH(op.opts.Host, op.opts.SSHFlags)
	root.sudo = true
	defer root.close()

	err := root.dial(ctx, nil)
	if err == nil {
		script := hostshell.Script{Body: `loginctl enable-linger "$1"`, Args: []string{strconv.Itoa(op.inst.Facts.UID)}}
		_, err = hostshell.StdoutOrError(root.Run(ctx, script))
	}

	switch {
	case err == nil:
	case prompted:
		op.env.PrintLingerSudoNotice("Cannot enable lingering: " + err.Error())
	default:
		op.env.Verbosef("cannot enable lingering through sudo: %v", err)
	}
}
