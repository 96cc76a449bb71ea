package backup

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

// MaxKeyFile is the maximum size of a recovery key's file, in bytes.
const MaxKeyFile = 4096

// RecoveryKey opens the backups of one server.
type RecoveryKey struct {
	// Pin is the plane's pin when the key was made. It is empty if the file has lost its comments.
	Pin       string
	Recipient string // the public key
	Private   secret.Text
}

// NewRecoveryKey returns a key for the plane with this pin.
func NewRecoveryKey(pin string) (RecoveryKey, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return RecoveryKey{}, err
	}
	return RecoveryKey{pin, identity.Recipient().String(), secret.Of(identity.String())}, nil
}

// Text returns the key's file without its last line break. The program age reads it too.
func (k RecoveryKey) Text() secret.Text {
	return secret.Of(fmt.Sprintf("# The recovery key for planed setup --restore. Keep it off the server.\n# ca-pin %s\n%s", k.Pin, k.Private.Reveal()))
}

var errNoKey = errors.New("it is truncated or is not a recovery key")

// ParseRecoveryKey ignores line breaks, which a password manager can change. Its errors never quote the input.
func ParseRecoveryKey(text []byte) (k RecoveryKey, err error) {
	if len(text) > MaxKeyFile {
		return k, errNoKey
	}

	for word := range strings.FieldsSeq(string(textfile.Decode(text))) {
		if strings.HasPrefix(word, "sha256:") {
			k.Pin = word
		} else if identity, err := age.ParseX25519Identity(word); err == nil {
			k.Recipient = identity.Recipient().String()
			k.Private = secret.Of(word)
		}
	}

	if k.Private.Empty() {
		return RecoveryKey{}, errNoKey
	}

	return k, nil
}
