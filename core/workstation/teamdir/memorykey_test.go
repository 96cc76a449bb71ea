package teamdir

import (
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
)

// memoryKey signs with a private key in memory.
type memoryKey struct{ signer ssh.Signer }

func (k memoryKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k memoryKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}
