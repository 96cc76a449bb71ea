package install

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
)

// connection is a way to reach a machine. ownedSSH, borrowedSSH and localConnection implement it.
type connection interface {
	ssh.Runner
	// Sudo reports whether the account can use sudo without a password.
	Sudo(ctx context.Context) (bool, error)

	// destination returns the SSH destination, for hints.
	destination() destination
	openAgent(ctx context.Context, dirs place.Dirs) (Agent, error)
	// tryLock takes the lock of a data directory without waiting. The lock ends with the connection.
	tryLock(ctx context.Context, data string) error
	// sendArchive writes the artifact's archive to archivePath, and says how it was sent.
	sendArchive(ctx context.Context, data string, art *artifact.Artifact) (how string, err error)
}

// destination is a host and its ssh flags, as the person typed them.
type destination struct {
	host  string
	flags sshconfig.Flags
}

// command returns a fleet command line that ends with the destination.
func (d destination) command(words ...string) string {
	return ssh.CommandLine(slices.Concat([]string{"fleet"}, words, []string{d.host}, d.flags.Args()))
}

// isOf reports whether the link has this destination.
func (d destination) isOf(l operator.Link) bool {
	return l.Host == d.host && slices.Equal(l.SSHArgs, d.flags.Args())
}

// sshConnection is a connection over SSH. Only over SSH does an operation have to search for the installation.
type sshConnection interface {
	connection
	// current returns the SSH connection. An upload can replace it, so do not keep the result.
	current() *ssh.Conn
}

// overSSH holds what ownedSSH and borrowedSSH have in common.
type overSSH struct {
	*ssh.Conn
	env  *Env
	dest destination
}

func (c *overSSH) current() *ssh.Conn       { return c.Conn }
func (c *overSSH) destination() destination { return c.dest }

func (c *overSSH) openAgent(ctx context.Context, dirs place.Dirs) (Agent, error) {
	return c.env.Open(ctx, c.Conn, dirs)
}

// upload makes one attempt to send the archive in f.
func (c *overSSH) upload(ctx context.Context, to string, f *os.File, size int64) (how string, err error) {
	return c.Upload(ctx, to, f, size, func(sent int64) { c.env.Sent(sent, size) })
}

// ownedSSH is an SSH connection that the operation opens and closes. If it is lost during an upload, it is opened
// again (see resume.go).
type ownedSSH struct{ overSSH }

// newOwnedSSH returns a connection that is not open yet.
func (e *Env) newOwnedSSH(host string, flags sshconfig.Flags) *ownedSSH {
	return &ownedSSH{overSSH{env: e, dest: destination{host, flags}}}
}

// dial opens the connection. If confirm is nil, the keys of all jump hosts must already be pinned.
func (c *ownedSSH) dial(ctx context.Context, confirm *ssh.Confirmation) error {
	conn, err := c.env.Connect(ctx, c.dest.host, c.dest.flags, confirm)
	if err != nil {
		return err
	}
	c.Conn = conn
	return nil
}

func (c *ownedSSH) close() {
	if c.Conn != nil {
		c.Conn.Close()
	}
}

// tryLock makes the connection's long-lived shell the holder of the lock.
func (c *ownedSSH) tryLock(ctx context.Context, data string) error {
	res, err := c.Run(ctx, ssh.Script{Args: []string{data}, Body: lock.Script})
	if err != nil {
		return err
	}
	return lock.Outcome(res.Exit, res.Stderr)
}

// borrowedSSH is an SSH connection that belongs to the caller and outlives the operation.
type borrowedSSH struct {
	overSSH
	holder io.ReadWriteCloser // the shell that holds the lock, or nil
}

func (e *Env) borrowSSH(conn *ssh.Conn, host string) *borrowedSSH {
	return &borrowedSSH{overSSH: overSSH{Conn: conn, env: e, dest: destination{host: host}}}
}

// holdScript takes the lock and prints the exit status of lock.Script. It holds the lock until its input ends.
const holdScript = "(" + lock.Script + `
)
r=$?
echo "$r"
[ "$r" = 0 ] || exit 1
cat >/dev/null
rm -f "$1/install.lock"`

// tryLock takes the lock with a separate shell, which unlock ends.
func (c *borrowedSSH) tryLock(ctx context.Context, data string) error {
	shell, err := c.Stream(ctx, ssh.Script{Args: []string{data}, Body: holdScript})
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { shell.Close() })
	defer stop()
	var exit int
	if _, err := fmt.Fscanln(io.LimitReader(shell, 256), &exit); err != nil {
		shell.Close()
		return fmt.Errorf("cannot lock the data directory on the machine: %w", cmp.Or(ctx.Err(), err))
	}
	if err := lock.Outcome(exit, ""); err != nil {
		shell.Close()
		return err
	}
	c.holder = shell
	return nil
}

// releaseIn is how long the installer waits for the shell to release the lock.
const releaseIn = 5 * time.Second

// unlock releases the lock, and leaves the SSH connection open.
func (c *borrowedSSH) unlock() {
	shell := c.holder
	if shell == nil {
		return
	}
	input, ok := shell.(interface{ CloseWrite() error })
	if !ok {
		shell.Close()
		return
	}
	input.CloseWrite()
	// The shell should now remove the lock and exit. If the shell hangs, close its session. The next
	// install then takes over the stale lock.
	time.AfterFunc(releaseIn, func() { shell.Close() })
}

// sendArchive does not resume, because it cannot replace the caller's connection.
func (c *borrowedSSH) sendArchive(ctx context.Context, data string, art *artifact.Artifact) (string, error) {
	f, err := os.Open(art.Path)
	if err != nil {
		return "", fmt.Errorf("cannot open artifact: %w", err)
	}
	defer f.Close()
	return c.upload(ctx, archivePath(data, art), f, art.Manifest.Archive.Size)
}
