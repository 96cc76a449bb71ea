package join

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/secret"
)

// ErrForged means that a sealed value does not come from a holder of the secret, or was altered on its way.
var ErrForged = errors.New("it was modified, or encrypted with a different secret")

// deriveCipher returns the cipher for one purpose of a secret.
func deriveCipher(s secret.Text, purpose string) (cipher.AEAD, error) {
	if s.Empty() {
		return nil, errors.New("the secret is empty") // R24
	}

	key, err := hkdf.Key(sha256.New, []byte(s.Reveal()), nil, purpose, 32)
	if err != nil {
		return nil, err
	}

	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}

	return cipher.NewGCMWithRandomNonce(block)
}

func seal(s secret.Text, purpose, text string) ([]byte, error) {
	aead, err := deriveCipher(s, purpose)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, []byte(text), nil), nil
}

func open(s secret.Text, purpose string, sealed []byte) (string, error) {
	aead, err := deriveCipher(s, purpose)
	if err != nil {
		return "", err
	}
	text, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return "", ErrForged
	}
	return string(text), nil
}

func openAudienceKey(s secret.Text, purpose string, sealed []byte) (orderformat.AudienceKey, error) {
	text, err := open(s, purpose, sealed)
	if err != nil {
		return orderformat.AudienceKey{}, err
	}
	return orderformat.ParseAudienceKey(text)
}
