package keyring

import (
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// Key signs orders and the files of a team. It is not safe for concurrent use.
type Key struct {
	Call   *command.Call
	Plane  *localstate.Plane
	Source *Source

	Signer        ssh.Signer
	closeSSHAgent func() // closes the connection to the ssh-agent
	openedAt      time.Time
}

// agentReconnectInterval is how long a Key uses a connection to the ssh-agent before reconnecting. Each connection has a
// deadline, which could otherwise expire while fleet signs orders for many machines.
const agentReconnectInterval = 30 * time.Second

// NeedsTouch finds the key, and reports whether it is a security key.
func (k *Key) NeedsTouch() (bool, error) {
	if k.Signer == nil || time.Since(k.openedAt) > agentReconnectInterval {
		k.Close()
		if err := k.open(); err != nil {
			return false, err
		}
	}
	return NeedsTouch(k.Signer), nil
}

// SignsSilently finds the key, and reports whether it certainly signs without a prompt or a touch. That is not known of a key
// in an ssh-agent, which may ask for confirmation.
func (k *Key) SignsSilently() bool {
	touch, err := k.NeedsTouch()
	_, isInAgent := k.Signer.(agentKey)
	return err == nil && !touch && !isInAgent
}

// PublicKey finds the key, and returns its public key.
func (k *Key) PublicKey() (ssh.PublicKey, error) {
	if _, err := k.NeedsTouch(); err != nil {
		return nil, err
	}
	return k.Signer.PublicKey(), nil
}

// Sign returns the SSHSIG of a message.
func (k *Key) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		defer k.Close() // reconnect for the next signature, because waiting for the touch can use up the connection's deadline
	}
	return artifact.Sign(message, k.Signer, namespace)
}

func (k *Key) open() error {
	signer, done, err := k.Source.Open(k.Call, k.Plane)
	if err != nil {
		return err
	}

	// Do not fall back to a different key. If the machine does not accept that key, the person would find out
	// only when the machine fetches the order.
	if fp := k.Plane.Login().KeyFingerprint(); !k.Source.specifiesKey() && fp != "" && fp != ssh.FingerprintSHA256(signer.PublicKey()) {
		done()
		return fault.New(fault.NeedPerson, wire.CodeSignatureRequired,
			"cannot sign the order: your login key %s is neither in the ssh-agent nor in ~/.ssh", fp).
			WithHint("specify the key with --sign-key FILE")
	}

	k.Signer = signer
	k.closeSSHAgent = done
	k.openedAt = time.Now()
	return nil
}

// Close closes the connection to the ssh-agent. The key can sign again afterwards.
func (k *Key) Close() {
	if k.closeSSHAgent != nil {
		k.closeSSHAgent()
	}
	k.Signer, k.closeSSHAgent = nil, nil
}

// FlagUsage is the help text of a flag that names a key to sign with.
const FlagUsage = "private key `FILE`, or the public key or fingerprint of a key that ssh can find"

// SignKeyFlag returns --sign-key.
func SignKeyFlag(into *string) command.Flag {
	return command.String(into, "sign-key", "", FlagUsage+" (default: your login key)")
}
