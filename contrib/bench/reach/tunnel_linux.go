package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// jumpConfig is for an sshd that only forwards. It listens beside the plane, because a TCP proxy in front of it would acknowledge
// packets early, and so spare ssh its waits for delayed acknowledgments.
const jumpConfig = `ListenAddress %[1]s:2222
HostKey %[2]s
AuthorizedKeysFile %[2]s.pub
AuthenticationMethods publickey
StrictModes no
PidFile none
ClientAliveInterval 5
MaxSessions 0
PermitListen 2200
PermitOpen 127.0.0.1:2200
`

const peerConfig = `Host box
  HostName %s
Host jump
  HostName %s
  Port 2222
  User root
Host peer
  HostName 127.0.0.1
  Port 2200
  ProxyJump jump
  ControlPath %s/cm
Host *
  User dana
  StrictHostKeyChecking accept-new
`

// openReverseTunnel starts a jump host and connects box to it. It writes the ssh configuration in which "peer" leads through
// that tunnel.
func (b *bench) openReverseTunnel(ctx context.Context, box *lab.Host) (stopJumpHost func(), err error) {
	at, file := b.lab.PlaneAddr(), b.dir+"/jump.conf"
	_, err = b.config(fmt.Sprintf(peerConfig, box.Addr(), at, b.dir), box.KnownHosts())
	err = errors.Join(err,
		os.WriteFile(file, fmt.Appendf(nil, jumpConfig, at, b.lab.KeyPath()), 0o600),
		os.MkdirAll("/run/sshd", 0o755), // sshd does not start without it
		box.Put("dana", b.lab.KeyPath(), "key", 0o600))
	if err != nil {
		return nil, err
	}

	sshd := b.cmd("/usr/sbin/sshd", "-D", "-f", file)
	if err := sshd.Start(); err != nil {
		return nil, err
	}
	stopJumpHost = func() {
		sshd.Process.Kill()
		sshd.Wait()
	}

	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	open := fmt.Sprintf("cd; ssh -f -N -i key -o StrictHostKeyChecking=no -o ExitOnForwardFailure=yes -p 2222 -R 2200:%s:22 root@%s", box.Addr(), at)
	err = lab.Poll(ctx, func() error {
		if out, err := box.Exec(ctx, "dana", "sh", "-c", open+" >log 2>&1 || { cat log; exit 1; }"); err != nil {
			return fmt.Errorf("ssh -R: %w: %s", err, out)
		}
		return nil
	})
	if err != nil {
		stopJumpHost()
		return nil, err
	}

	return stopJumpHost, nil
}
