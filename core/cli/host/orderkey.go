package host

import (
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// orderKey signs orders with one SSH key.
type orderKey struct {
	env   *env
	plane *operator.Plane
	file  string // --sign-key, or "" for the login key

	mu     sync.Mutex
	signer ssh.Signer
	done   func() // closes the connection to the ssh-agent
	since  time.Time
}

// keyFor is how long orderKey uses a connection to the ssh-agent before reconnecting. Each connection has a
// deadline, which could otherwise expire while fleet signs orders for many machines.
const keyFor = 30 * time.Second

func (k *orderKey) sign(at *fanout.One, text []byte) ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.signer == nil || time.Since(k.since) > keyFor {
		k.drop()
		if err := k.open(); err != nil {
			return nil, err
		}
	}
	if strings.HasPrefix(k.signer.PublicKey().Type(), "sk-") {
		at.Notef("touch your security key to sign the order for %s", at.Label())
		defer k.drop() // reconnect for the next order, because waiting for the touch can use up the connection's deadline
	}
	return artifact.Sign(text, k.signer, wire.NamespaceOrder)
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
	k.signer, k.done, k.since = signer, done, time.Now()
	return nil
}

func (k *orderKey) drop() {
	if k.done != nil {
		k.done()
	}
	k.signer, k.done = nil, nil
}

func (k *orderKey) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.drop()
}
