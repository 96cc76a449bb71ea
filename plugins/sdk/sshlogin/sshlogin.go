// Package sshlogin logs in to an SSH server with public keys. It decides which key is
// offered next, and describes refusals.
//
// fleet uses this package to log in to machines, and the proxyjump plugin uses it to log in to jump hosts.
// The package knows nothing about configurations or where keys come from.
package sshlogin

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
)

const publicKey = "publickey"

// Login is one login in progress. Its method Next is an ssh.ClientAuthCallback. A Login
// is used for one handshake.
type Login struct {
	// Signers returns the keys in the order in which they are offered. It is called
	// once, if the server accepts public keys at all.
	Signers func() ([]ssh.Signer, error)

	sessionID         []byte
	keys              []ssh.Signer
	keysLoaded        bool
	nextKeyIndex      int // the index of the next key to offer
	partialSuccesses  int // how many keys were accepted without completing the login
	lastSignedIndex   int // the index of the last key that signed, or -1
	failedSignerIndex int // the index of the key that failed to sign, or -1
	refusal           Refusal
}

// Refusal describes how a server refused a login. The handshake error wraps it.
type Refusal struct {
	// Methods lists the authentication methods that the server accepts, named as in RFC 4252.
	Methods []string
	// Partial is true if the server accepted a key and requires another method as well.
	Partial bool
	// Keys is the number of keys that the client had available.
	Keys int
	// Unsigned holds the signing errors for keys that the server would have accepted.
	Unsigned []error
}

func (r *Refusal) Error() string {
	s := "Permission denied (" + strings.Join(r.Methods, ",") + ")"
	switch {
	case r.Partial:
		return s + ": the server accepted the key but requires an additional method, and fleet supports only public key authentication"
	case !slices.Contains(r.Methods, publicKey):
		return s + ": the server does not allow public key authentication, which is the only method that fleet supports"
	case len(r.Unsigned) > 0:
		return fmt.Sprintf("%s: the server accepts one of the keys, but signing with that key failed: %s", s, r.Unsigned[0])
	case r.Keys == 0:
		return s + ": there is no key to offer"
	}

	return s
}

// Next returns the next method to try. If signing fails, for example because nobody touched a hardware key,
// the remaining keys are still tried.
func (l *Login) Next(c *ssh.ClientAuthContext) (ssh.AuthMethod, error) {
	if c.Metadata != nil {
		l.sessionID = c.Metadata.SessionID()
	}

	l.refusal.Methods = c.AllowedMethods
	if n := len(c.PartialSuccessMethods); n > l.partialSuccesses {
		l.partialSuccesses = n
		l.nextKeyIndex = l.lastSignedIndex + 1 // the server accepted the key that just signed, but requires another key too
	} else if l.keysLoaded {
		l.nextKeyIndex = len(l.keys)
		if l.failedSignerIndex >= 0 {
			l.nextKeyIndex = l.failedSignerIndex + 1
		}
	}

	l.lastSignedIndex, l.failedSignerIndex = -1, -1
	l.refusal.Partial = l.partialSuccesses > 0
	if !slices.Contains(c.AllowedMethods, publicKey) {
		return nil, &l.refusal
	}

	if !l.keysLoaded {
		keys, err := l.Signers()
		if err != nil {
			return nil, err
		}
		l.keys, l.keysLoaded, l.refusal.Keys = keys, true, len(keys)
	}

	if l.nextKeyIndex >= len(l.keys) {
		return nil, &l.refusal
	}

	var rest []ssh.Signer
	for i := l.nextKeyIndex; i < len(l.keys); i++ {
		rest = append(rest, &trackedSigner{l.keys[i], l, i})
	}

	return ssh.PublicKeys(rest...), nil
}

// SessionID returns the session identifier, for Conn.Binding. It is known when Signers is called.
func (l *Login) SessionID() []byte { return l.sessionID }

// Accepted returns the key or certificate that completed a successful login, or nil if the server asked for none.
func (l *Login) Accepted() ssh.PublicKey {
	if !l.keysLoaded || l.lastSignedIndex < 0 {
		return nil
	}
	return l.keys[l.lastSignedIndex].PublicKey()
}

// trackedSigner wraps a signer and records the outcome of each signing attempt in the Login. For an RSA key whose signer
// does not list its algorithms, it offers only the SHA-2 algorithms.
type trackedSigner struct {
	ssh.Signer
	login *Login
	index int
}

func (t *trackedSigner) Algorithms() []string {
	if able, ok := t.Signer.(ssh.MultiAlgorithmSigner); ok {
		return able.Algorithms()
	}

	key := t.PublicKey()
	if parsed, err := ssh.ParsePublicKey(key.Marshal()); err == nil { // an ssh-agent's keys arrive unparsed
		key = parsed
	}

	if c, ok := key.(*ssh.Certificate); ok {
		key = c.Key
	}
	if key.Type() == ssh.KeyAlgoRSA {
		return []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	}

	return []string{key.Type()}
}

func (t *trackedSigner) SignWithAlgorithm(rand io.Reader, data []byte, algorithm string) (sig *ssh.Signature, err error) {
	if able, ok := t.Signer.(ssh.AlgorithmSigner); ok {
		sig, err = able.SignWithAlgorithm(rand, data, algorithm)
	} else {
		sig, err = t.Sign(rand, data)
	}
	t.login.lastSignedIndex = t.index
	if err != nil {
		t.login.failedSignerIndex = t.index
		t.login.refusal.Unsigned = append(t.login.refusal.Unsigned, err)
	}
	return sig, err
}

// TooMany is the disconnect message that sshd sends after being offered too many keys.
const TooMany = "Too many authentication failures"

// TooManyKeys reports whether the server hung up because it was offered too many keys.
func TooManyKeys(err error) bool { return err != nil && strings.Contains(err.Error(), TooMany) }

// Refused returns the Refusal in an error's chain, or nil.
func Refused(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	return nil
}
