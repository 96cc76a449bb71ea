package ssh

import (
	"bytes"
	"fmt"
	"io"

	"github.com/hiddeco/sshsig/krl"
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
		list, err := krl.ParseBinary(b)
		if err != nil {
			return false, fmt.Errorf("%s: %w", file, err)
		}
		return list.IsRevoked(key), nil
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
