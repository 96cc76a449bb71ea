package ssh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/textfile"
)

const (
	// krlMagic is the start of a key revocation list (OpenSSH PROTOCOL.krl).
	krlMagic = "SSHKRL\n\x00"
	// maxRevokedFileSize is the maximum size of a RevokedHostKeys file, in bytes.
	maxRevokedFileSize = 64 << 20
	// krlTimeout limits how long ssh-keygen searches a revocation list.
	krlTimeout = 10 * time.Second
)

// checkRevoked returns an error if a RevokedHostKeys file lists the host key. As in ssh, a missing,
// unreadable or malformed file is also an error, because it might list the key.
func checkRevoked(c *sshconfig.Config, key ssh.PublicKey) error {
	for _, file := range c.RevokedHostKeys {
		is, err := isRevoked(file, key)
		switch {
		case err != nil:
			return fault.New(fault.HostKey, "host_key_revoked", "cannot connect to %s: RevokedHostKeys: %w", c, err)
		case is:
			return fault.New(fault.HostKey, "host_key_revoked", "host key revoked: %s revokes %s", file, hostkey.Describe(key))
		}
	}
	return nil
}

// isRevoked reports whether a file revokes the key. For a certificate, it also checks the
// authority's key.
func isRevoked(file string, key ssh.PublicKey) (bool, error) {
	f, err := textfile.OpenInterruptible(file)
	if err != nil {
		return false, err
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, maxRevokedFileSize+1))
	if err != nil {
		return false, err
	}
	if len(b) > maxRevokedFileSize {
		return false, fmt.Errorf("%s is larger than %d bytes", file, maxRevokedFileSize)
	}
	if bytes.HasPrefix(b, []byte(krlMagic)) {
		return inKRL(file, key)
	}

	number := 0
	for line := range bytes.Lines(textfile.Decode(b)) {
		number++
		if line = bytes.TrimSpace(line); len(line) == 0 || line[0] == '#' {
			continue
		}

		listed := parsePublicKeyLine(line)
		if listed == nil { // this line cannot be parsed, and it might list the key
			return false, fmt.Errorf("%s:%d is not a public key", file, number)
		}

		same := func(k ssh.PublicKey) bool {
			return bytes.Equal(hostkey.UnwrapCertificate(listed).Marshal(), hostkey.UnwrapCertificate(k).Marshal())
		}
		if cert, ok := key.(*ssh.Certificate); same(key) || (ok && same(cert.SignatureKey)) {
			return true, nil
		}
	}

	return false, nil
}

// inKRL reports whether a key revocation list (KRL) contains the key. It runs ssh-keygen instead of parsing the
// list, because the format is complex.
func inKRL(file string, key ssh.PublicKey) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), krlTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "ssh-keygen", "-Q", "-f", file, "/dev/stdin")
	cmd.Stdin = bytes.NewReader(ssh.MarshalAuthorizedKey(key))
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()

	var exit *exec.ExitError
	switch {
	case err == nil && bytes.Contains(out, []byte(": ok")):
		return false, nil
	case errors.As(err, &exit) && exit.ExitCode() == 1 && bytes.Contains(out, []byte("REVOKED")):
		return true, nil
	}

	return false, fmt.Errorf("ssh-keygen cannot search %s: %w: %s", file, err, bytes.TrimSpace(out))
}
