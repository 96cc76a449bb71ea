package keyring

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// SignRightsChange signs a request that changes rights at the plane, and returns the value for wire.HeaderSignature. The
// nonce comes from the plane. With "touch", a security key signs.
func SignRightsChange(c *command.Call, p *localstate.Plane, nonce string, change wire.AccessChange, touch bool) (string, error) {
	if strings.ContainsFunc(change.Method+change.Path+nonce, unprintable) {
		return "", fault.Usagef("cannot sign: the request or the plane's nonce contains an unprintable character")
	}

	key, done, err := keyForRightsChange(c, p, touch)
	if err != nil {
		return "", err
	}
	defer done()

	sig, err := sshsig.Sign(bytes.NewReader(wire.ChangeTextToSign(nonce, p.URL(), change)), key, sshsig.HashSHA512, wire.NamespaceChange)
	if err != nil {
		return "", fmt.Errorf("signing with the key %s failed: %w", ssh.FingerprintSHA256(key.PublicKey()), err)
	}

	return wire.ChangeSignature{Nonce: nonce, Signature: sig.Marshal()}.String(), nil
}

func unprintable(r rune) bool { return r <= ' ' || r > '~' }

// keyForRightsChange returns the key for signing permission changes: a security key if "touch" is set, and otherwise
// the login key.
func keyForRightsChange(c *command.Call, p *localstate.Plane, touch bool) (ssh.Signer, func(), error) {
	if touch {
		return chooseSecurityKey(c, p)
	}

	key, done, err := OpenLoginKey(c, "--key", "", p)
	if err == nil && ssh.FingerprintSHA256(key.PublicKey()) == p.Login().KeyFingerprint() {
		return key, done, nil
	}
	if err == nil {
		done()
	}

	return nil, nil, fault.New(fault.NeedPerson, wire.CodeSignatureRequired,
		"cannot sign this change: your login key %s is neither in the ssh-agent nor in ~/.ssh", p.Login().KeyFingerprint()).
		WithHint("log in with fleet login %s --key FILE, and run the command again within ten minutes", command.Quote(p.URL()))
}
