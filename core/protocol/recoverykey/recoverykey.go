// Package recoverykey reads and writes fleet-recovery.key, the age key that opens a server's backups.
//
// The package must not know the format of a backup.
package recoverykey

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

// MaxFile is the maximum size of a recovery key's file, in bytes.
const MaxFile = 4096

// Key opens the backups of one server.
type Key struct {
	// PlaneCAPin is the plane's pin when the key was made. It is empty if the file has lost its comments.
	PlaneCAPin   string
	AgeRecipient string // the public key
	Private      secret.Text
}

// New returns a key for the plane with this pin.
func New(pin string) (Key, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return Key{}, err
	}
	return Key{pin, identity.Recipient().String(), secret.FromString(identity.String())}, nil
}

// FileContent returns the key's file without its last line break. The program age reads it too.
func (k Key) FileContent() secret.Text {
	return secret.FromString(fmt.Sprintf("# The recovery key for planed setup --restore. Keep it off the server.\n# ca-pin %s\n%s", k.PlaneCAPin, k.Private.Reveal()))
}

// ErrInvalid is the error of Parse.
var ErrInvalid = errors.New("it is truncated or is not a recovery key")

// Parse ignores line breaks, which a password manager can change. Its errors never quote the input.
func Parse(text []byte) (k Key, err error) {
	if len(text) > MaxFile {
		return k, ErrInvalid
	}

	for word := range strings.FieldsSeq(string(textfile.Decode(text))) {
		if strings.HasPrefix(word, "sha256:") {
			k.PlaneCAPin = word
		} else if identity, err := age.ParseX25519Identity(word); err == nil {
			k.AgeRecipient = identity.Recipient().String()
			k.Private = secret.FromString(word)
		}
	}

	if k.Private.Empty() {
		return Key{}, ErrInvalid
	}

	return k, nil
}
