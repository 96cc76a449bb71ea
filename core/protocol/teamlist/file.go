package teamlist

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

// MaxFile is the maximum size of a list or an addition, in bytes.
const MaxFile = 256 << 10

// Digest is the SHA-256 of a text, as "sha256:" and 64 hexadecimal digits. The digest of a list is also its pin.
type Digest string

const digestPrefix = "sha256:"

// Valid reports whether d has the form of a digest.
func (d Digest) Valid() bool {
	digits, found := strings.CutPrefix(string(d), digestPrefix)
	return found && len(digits) == hex.EncodedLen(sha256.Size) && strings.Trim(digits, "0123456789abcdef") == ""
}

// Short returns the first digits of a valid digest, for a file name or a message.
func (d Digest) Short() string { return string(d[len(digestPrefix):][:12]) }

// SignedFile is a text, followed by its SSHSIG in the namespace wire.NamespaceTeam. Nothing has verified it.
type SignedFile []byte

const signatureBegins = "-----BEGIN SSH SIGNATURE-----\n"

// SignedText returns what was signed.
func (f SignedFile) SignedText() []byte {
	text, _, _ := bytes.Cut(f, []byte(signatureBegins))
	return text
}

// TextDigest returns the digest of the text.
func (f SignedFile) TextDigest() Digest {
	sum := sha256.Sum256(f.SignedText())
	return Digest(digestPrefix + hex.EncodeToString(sum[:]))
}

// VerifySignature verifies the signature with the key that it names, and returns that key's fingerprint. The caller decides
// whether the key counts, before it parses the text.
func (f SignedFile) VerifySignature() (string, error) {
	text := f.SignedText()
	if len(text) == len(f) {
		return "", errors.New("it has no signature")
	}

	signature, err := sshsig.Unarmor(f[len(text):])
	if err != nil {
		return "", errors.New("its signature is malformed")
	}

	err = sshsig.Verify(bytes.NewReader(text), signature, signature.PublicKey, signature.HashAlgorithm, wire.NamespaceTeam)
	if err != nil {
		return "", errors.New("it was modified after it was signed")
	}

	return ssh.FingerprintSHA256(signature.PublicKey), nil
}

// SigningKey signs texts with a person's SSH key.
type SigningKey interface {
	PublicKey() (ssh.PublicKey, error)
	Sign(message []byte, namespace string) ([]byte, error)
}

// Sign returns the file for a text that ends with a line break.
func Sign(text []byte, key SigningKey) (SignedFile, error) {
	signature, err := key.Sign(text, wire.NamespaceTeam)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(bytes.Clone(text), "%s\n", bytes.TrimSpace(signature)), nil
}

// document is a text of this package.
type document interface{ List | KeyAddition }

// maxText leaves room in a file for the signature of the largest RSA key.
const maxText = MaxFile - 8<<10

// marshalText returns the text to sign. It is indented, unless it would then be too large.
func marshalText[T document](value T) ([]byte, error) {
	var text, indented bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // people read the commands of limited keys in a diff
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	if err := json.Indent(&indented, text.Bytes(), "", " "); err != nil || indented.Len() > maxText {
		return text.Bytes(), err
	}
	return indented.Bytes(), nil
}

func signJSON[T document](value T, key SigningKey) (SignedFile, error) {
	text, err := marshalText(value)
	if err != nil {
		return nil, err
	}
	f, err := Sign(text, key)
	if len(f) > MaxFile {
		return nil, errTooLarge
	}
	return f, err
}

var errTooLarge = fmt.Errorf("it is larger than %d bytes", MaxFile)

// parse skips unknown fields, so that a later version can add some.
func parse[T document](f SignedFile) (value T, err error) {
	if len(f) > MaxFile {
		return value, errTooLarge
	}
	if json.Unmarshal(f.SignedText(), &value) != nil {
		return value, errors.New("its text is malformed")
	}
	return value, nil
}

func fingerprintOf(key SigningKey) (string, error) {
	public, err := key.PublicKey()
	if err != nil {
		return "", err
	}
	return ssh.FingerprintSHA256(public), nil
}
