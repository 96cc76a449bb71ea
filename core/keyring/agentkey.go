package keyring

import (
	"io"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// agentKey is a key in an ssh-agent. A certificate stands for its key, because teams and planes know only keys.
type agentKey struct {
	ssh.AlgorithmSigner
	public ssh.PublicKey
}

// asPlainKey returns nil for a type of key that nobody could verify.
func asPlainKey(s ssh.Signer) ssh.Signer {
	public, err := ssh.ParsePublicKey(s.PublicKey().Marshal()) // the agent's client does not parse its keys
	signer, choosesAlgorithm := s.(ssh.AlgorithmSigner)
	if err != nil || !choosesAlgorithm {
		return nil
	}
	return agentKey{signer, withoutCertificate(public)}
}

func withoutCertificate(public ssh.PublicKey) ssh.PublicKey {
	if certificate, is := public.(*ssh.Certificate); is {
		return certificate.Key
	}
	return public
}

func (k agentKey) PublicKey() ssh.PublicKey { return k.public }

func (k agentKey) Sign(random io.Reader, data []byte) (*ssh.Signature, error) {
	return k.SignWithAlgorithm(random, data, "")
}

// SignWithAlgorithm refuses a security key's signature without a touch. Servers and machines would only call it invalid.
func (k agentKey) SignWithAlgorithm(random io.Reader, data []byte, algorithm string) (*ssh.Signature, error) {
	const userPresent = 1 // see PROTOCOL.u2f of OpenSSH
	signature, err := k.AlgorithmSigner.SignWithAlgorithm(random, data, algorithm)
	if err != nil || !NeedsTouch(k) {
		return signature, err
	}
	if len(signature.Rest) == 0 || signature.Rest[0]&userPresent == 0 {
		return nil, fault.New(fault.Refused, wire.CodeTouchRequired,
			"the security key %s signs without a touch, which fleet does not accept", ssh.FingerprintSHA256(k.public)).
			WithHint("create a key without -O no-touch-required: ssh-keygen -t ed25519-sk")
	}
	return signature, nil
}
