package host

import (
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// orderKey implements submit.Key. It is not safe for concurrent use.
type orderKey struct {
	env   *env
	plane *operator.Plane
	file  string // --sign-key, or "" for the login key

	signer ssh.Signer
	done   func() // closes the connection to the ssh-agent
	since  time.Time
}

// keyFor is how long orderKey uses a connection to the ssh-agent before reconnecting. Each connection has a
// deadline, which could otherwise expire while fleet signs orders for many machines.
const keyFor = 30 * time.Second

func (k *orderKey) NeedsTouch() (bool, error) {
	if k.signer == nil || time.Since(k.since) > keyFor {
		k.close()
		if err := k.open(); err != nil {
			return false, err
		}
	}
	return strings.HasPrefix(k.signer.PublicKey().Type(), "sk-"), nil
}

func (k *orderKey) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		defer k.close() // reconnect for the next signature, because waiting for the touch can use up the connection's deadline
	}
	return artifact.Sign(message, k.signer, namespace)
}

func (k *orderKey) open() error {
	signer, done, err := k.env.loginKey("--sign-key", k.file, k.plane)
	if err != nil {
		return err
	}
	// Do not fall back to a different key. If the machine does not accept that key, the person would find out
	// only when the machine fetches the order.
	if fp := k.plane.Key(); k.file == "" && fp != "" && fp != ssh.FingerprintSHA256(signer.PublicKey()) {
		done()
		return fault.New(fault.NeedPerson, wire.CodeSignatureRequired, "cannot sign the order: your login key %s is neither in the ssh-agent nor in ~/.ssh", fp).
			WithHint("name the key with --sign-key FILE")
	}
	k.signer = signer
	k.done = done
	k.since = time.Now()
	return nil
}

func (k *orderKey) close() {
	if k.done != nil {
		k.done()
	}
	k.signer, k.done = nil, nil
}
