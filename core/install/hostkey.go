package install

import (
	"context"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
)

// firstContact has the steps "connect" and "host-key" of the operations that may meet a host for the first time.
type firstContact struct {
	conn                *ownedSSH
	hostKeyConfirmation ssh.HostKeyOptions
	result              *wire.InstallResult
}

func (c firstContact) connect(ctx context.Context) (bool, string, error) {
	if err := c.conn.dial(ctx, &c.hostKeyConfirmation); err != nil {
		return false, "", err
	}
	recordLoginInResult(c.result, c.conn.Conn)
	return false, c.conn.Config.String(), nil
}

func (c firstContact) confirmHostKey(ctx context.Context) (bool, string, error) {
	if c.conn.WasPinned {
		c.result.IdentityMatched.HostKeyMatchesPin = true
		return true, "pinned", nil
	}

	by, err := c.conn.env.DecideHostKey(ctx, c.conn.SeenHostKey(), c.hostKeyConfirmation)
	if err != nil {
		return false, "", err
	}

	if err := c.conn.PinHostKey(ctx, by); err != nil {
		return false, "", err
	}

	c.result.IdentityMatched.HostKeyMatchesPin = true
	return false, "confirmed by " + by, c.conn.becomeRootIfNeeded(ctx)
}

// recordLoginInResult notes in the result document that the account has logged in, and which key the host has shown.
func recordLoginInResult(doc *wire.InstallResult, conn *ssh.Conn) {
	doc.HostKey = hostKeyToWire(conn.SeenHostKey())
	doc.IdentityMatched.AccountAuthenticated = true
}

// hostKeyToWire converts a host key and its supporting evidence, such as a known_hosts match, for --json output.
func hostKeyToWire(m hostkey.SeenKey) *wire.HostKey {
	k := hostkey.UnwrapCertificate(m.Key)
	d := &wire.HostKey{Type: k.Type(), Fingerprint: gossh.FingerprintSHA256(k), KnownHostsEvidence: []wire.KnownHostsLine{}}
	for _, e := range m.KnownHostsEvidence {
		d.KnownHostsEvidence = append(d.KnownHostsEvidence,
			wire.KnownHostsLine{Kind: e.Kind, File: e.File, Line: e.Line, ExpectedFingerprint: e.ExpectedFingerprint})
	}
	return d
}

// jumpHostToWire describes a jump host, its key and how the key was confirmed, for --json output.
func jumpHostToWire(m hostkey.SeenKey, by string, err error) wire.JumpHost {
	d := wire.JumpHost{Host: m.DisplayAddress, HostKey: hostKeyToWire(m), KeyConfirmedBy: by}
	switch {
	case err != nil:
		d.KeyConfirmedBy = ""
	case by == "":
		d.KeyConfirmedBy = "pinned"
	}
	return d
}
