package artifact

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// Sign returns an armored SSHSIG over message in the given namespace.
func Sign(message []byte, signer ssh.Signer, namespace string) ([]byte, error) {
	sig, err := sshsig.Sign(bytes.NewReader(message), signer, sshsig.HashSHA512, namespace)
	if err != nil {
		return nil, fmt.Errorf("cannot sign: %w", err)
	}
	return sshsig.Armor(sig), nil
}

// Signers are the keys whose signatures are accepted.
type Signers []ssh.PublicKey

// String lists the fingerprints of the keys.
func (s Signers) String() string {
	all := make([]string, len(s))
	for i, k := range s {
		all[i] = ssh.FingerprintSHA256(k)
	}
	return strings.Join(all, ", ")
}

// Errors that Verify and VerifyInNamespace return.
var (
	ErrUntrusted = errors.New("the signing key is not trusted for this purpose")
	ErrSignature = errors.New("the signature does not match the content")
)

// Verify checks an artifact's signature over message and returns the signer's
// fingerprint.
func (s Signers) Verify(message, armored []byte) (fingerprint string, err error) {
	return s.VerifyInNamespace(wire.NamespaceArtifact, message, armored)
}

// VerifyInNamespace is like Verify but uses the given namespace. It refuses a signature that was made for a different
// namespace (R37).
func (s Signers) VerifyInNamespace(namespace string, message, armored []byte) (fingerprint string, err error) {
	sig, err := sshsig.Unarmor(armored)
	if err != nil {
		return "", fmt.Errorf("malformed signature: %w", err)
	}

	for _, k := range s {
		if !bytes.Equal(k.Marshal(), sig.PublicKey.Marshal()) {
			continue
		}
		if err := sshsig.Verify(bytes.NewReader(message), sig, k, sig.HashAlgorithm, namespace); err != nil {
			return "", ErrSignature
		}
		return ssh.FingerprintSHA256(k), nil
	}

	return "", fmt.Errorf("%w: %s", ErrUntrusted, ssh.FingerprintSHA256(sig.PublicKey))
}

// VerifyWithEmbeddedKey verifies a signature with the key that it names, and returns that key's fingerprint. The caller
// decides whether the key counts.
func VerifyWithEmbeddedKey(namespace string, message, armored []byte) (fingerprint string, err error) {
	sig, err := sshsig.Unarmor(armored)
	if err != nil {
		return "", fmt.Errorf("malformed signature: %w", err)
	}
	return Signers{sig.PublicKey}.VerifyInNamespace(namespace, message, armored)
}

// ParseSigners reads public keys in the format of authorized_keys, one per line.
func ParseSigners(b []byte) (Signers, error) {
	var out Signers
	for n, line := range bytes.Split(textfile.Decode(b), []byte("\n")) {
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		if bytes.HasPrefix(line, []byte("---- BEGIN SSH2 PUBLIC KEY")) {
			return nil, fmt.Errorf("line %d is not a public key in OpenSSH's format; convert the file with ssh-keygen -i -f FILE", n+1)
		}

		k, _, _, rest, err := ssh.ParseAuthorizedKey(line)
		if err != nil || len(bytes.TrimSpace(rest)) > 0 {
			return nil, fmt.Errorf("line %d is not a public key", n+1)
		}
		out = append(out, k)
	}

	return out, nil
}

// Format returns the keys in the format that ParseSigners reads.
func (s Signers) Format() []byte {
	var b bytes.Buffer
	for _, k := range s {
		b.Write(ssh.MarshalAuthorizedKey(k))
	}
	return b.Bytes()
}

// Add returns s with k appended, unless s already contains k.
func (s Signers) Add(k ssh.PublicKey) Signers {
	for _, have := range s {
		if bytes.Equal(have.Marshal(), k.Marshal()) {
			return s
		}
	}
	return append(s, k)
}

// WithLocalSigningKey returns the keys that a machine needs for an artifact: s, and the person's key if this process has
// signed with it.
func (s Signers) WithLocalSigningKey(a *Artifact) Signers {
	if a.localSigningKey == nil {
		return s
	}
	return slices.Clone(s).Add(a.localSigningKey)
}

// LoadSigners reads signers from a file. A missing file is treated as empty.
func LoadSigners(path string) (Signers, error) {
	b, err := ReadFileLimited(path, maxManifest)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read artifact signers: %w", err)
	}

	s, err := ParseSigners(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read artifact signers: %s: %w", path, err)
	}

	return s, nil
}

// LoadSignKey reads an unencrypted private key in OpenSSH's format.
func LoadSignKey(path string) (ssh.Signer, error) {
	b, err := textfile.ReadDecoded(path, maxManifest)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signing key: %w", err)
	}
	s, err := ssh.ParsePrivateKey(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signing key: %s: %w", path, err)
	}
	return s, nil
}
