// Package machinekey lets a machine sign what it says, so that nobody has to believe the plane or a depot.
//
// Each machine has one Ed25519 key. A signature is an SSHSIG (OpenSSH, PROTOCOL.sshsig) without armor. Its namespace is
// the Purpose, and its message is the machine's ID, a line feed, and the statement. It is therefore valid for no other
// purpose and no other machine. It can be repeated, so a statement must name what it answers.
//
// A workstation never takes a public key from the plane (R37).
//
// The package knows neither files nor what a statement means.
package machinekey

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/secret"
)

// Purpose is the SSHSIG namespace of one kind of statement.
type Purpose string

// The statements of a machine.
const (
	Result      Purpose = "fleet-machine-result@v1"      // how an order has ended
	Evidence    Purpose = "fleet-machine-evidence@v1"    // which work an order had
	Object      Purpose = "fleet-machine-object@v1"      // a piece of output or of fetched files
	AudienceKey Purpose = "fleet-machine-address@v1"     // a renewed encryption key
	Keys        Purpose = "fleet-machine-keys@v1"        // the machine's own keys, signed with the one-time key of its admission
	Signers     Purpose = "fleet-machine-signers@v1"     // the keys that the machine accepts
	Readmission Purpose = "fleet-machine-readmission@v1" // a request to a plane that has forgotten the machine
)

// MaxSignature limits a signature, in bytes.
const MaxSignature = 256

// Key is a machine's private key.
type Key struct{ signer ssh.Signer }

// Derive returns the key of a random secret for one installation. A copy of the secret in another installation gives
// another key.
func Derive(seed secret.Text, installation string) (*Key, error) {
	if seed.Empty() || installation == "" {
		return nil, errors.New("cannot derive a signing key from an empty value")
	}
	derived, err := hkdf.Key(sha256.New, []byte(seed.Reveal()), nil, "fleet-machine-key@v1 "+installation, ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	signer, err := ssh.NewSignerFromSigner(ed25519.NewKeyFromSeed(derived))
	return &Key{signer}, err
}

// Format implements fmt.Formatter, so that the key cannot be printed.
func (Key) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[machine key]") }

// Public returns the public key.
func (k *Key) Public() Public { return publicOf(k.signer.PublicKey()) }

// SSHHostKey returns the key for an SSH server. What SSH signs is never a valid SSHSIG.
func (k *Key) SSHHostKey() ssh.Signer { return k.signer }

// Sign signs a statement of the machine with this ID.
func (k *Key) Sign(purpose Purpose, machine string, statement []byte) ([]byte, error) {
	signature, err := sshsig.Sign(messageToSign(machine, statement), k.signer, sshsig.HashSHA512, string(purpose))
	if err != nil {
		return nil, fmt.Errorf("cannot sign: %w", err)
	}
	return signature.Marshal(), nil
}

func messageToSign(machine string, statement []byte) *bytes.Reader {
	return bytes.NewReader(append([]byte(machine+"\n"), statement...))
}

// Public is a machine's public key in the form "ssh-ed25519 BASE64". It is empty if the key is not known.
type Public string

func publicOf(key ssh.PublicKey) Public {
	return Public(strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))))
}

// ParseSSHKey parses the key. It accepts only the exact form that Key.Public returns.
func (p Public) ParseSSHKey() (ssh.PublicKey, error) {
	const length = len("ssh-ed25519 ") + 68
	if len(p) == length {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(p))
		if err == nil && key.Type() == ssh.KeyAlgoED25519 && publicOf(key) == p {
			return key, nil
		}
	}
	return nil, errors.New("the machine's signing key is malformed")
}

// ErrSignature means that a signature is missing or damaged, or belongs to another key, purpose, machine or statement.
var ErrSignature = errors.New("it is not signed by the machine")

// Verify returns nil if the signature is the result of Key.Sign with the same arguments.
func (p Public) Verify(purpose Purpose, machine string, statement, signature []byte) error {
	key, err := p.ParseSSHKey()
	if err != nil {
		return err
	}
	parsed, err := parseSignature(signature)
	if err != nil || sshsig.Verify(messageToSign(machine, statement), parsed, key, sshsig.HashSHA512, string(purpose)) != nil {
		return ErrSignature
	}
	return nil
}

// SignRaw is like Sign, but returns only the 64 bytes of the Ed25519 signature, for a place with little room.
func (k *Key) SignRaw(purpose Purpose, machine string, statement []byte) ([]byte, error) {
	signature, err := sshsig.Sign(messageToSign(machine, statement), k.signer, sshsig.HashSHA512, string(purpose))
	if err != nil {
		return nil, fmt.Errorf("cannot sign: %w", err)
	}
	return signature.Signature.Blob, nil
}

// VerifyRaw is Verify for the result of Key.SignRaw.
func (p Public) VerifyRaw(purpose Purpose, machine string, statement, raw []byte) error {
	key, err := p.ParseSSHKey()
	if err != nil {
		return err
	}
	whole := sshsig.Signature{Version: 1, PublicKey: key, Namespace: string(purpose), HashAlgorithm: sshsig.HashSHA512,
		Signature: &ssh.Signature{Format: ssh.KeyAlgoED25519, Blob: raw}}
	return p.Verify(purpose, machine, statement, whole.Marshal())
}

// UnverifiedSignerKey returns the key that a signature names. Anybody can make such a signature, so the caller needs another proof
// that the key is the machine's.
func UnverifiedSignerKey(signature []byte) (Public, error) {
	parsed, err := parseSignature(signature)
	if err != nil {
		return "", ErrSignature
	}
	return publicOf(parsed.PublicKey), nil
}

func parseSignature(signature []byte) (*sshsig.Signature, error) {
	if len(signature) > MaxSignature {
		return nil, ErrSignature
	}
	return sshsig.ParseSignature(signature)
}
