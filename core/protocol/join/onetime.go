package join

import (
	"encoding/hex"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/secret"
)

// OneTimeKeys has the private keys that stand in for a machine's own until it has joined a team. They are in its admission
// file, and their public keys are in its entry. The zero value means that the admission has none.
type OneTimeKeys struct {
	Audience      secret.Text // the audience of the machine's first orders
	DecryptionKey secret.Text // an orderformat.DecryptionKey for that audience
	SigningSeed   secret.Text // of the key that signs the machine's own keys
}

// PublicKeys are the public keys of a machine, or the public halves of OneTimeKeys.
type PublicKeys struct {
	AudienceKey orderformat.AudienceKey
	SigningKey  machinekey.Public
}

// NewOneTimeKeys returns new keys.
func NewOneTimeKeys() (OneTimeKeys, error) {
	key, err := orderformat.NewDecryptionKey()
	if err != nil {
		return OneTimeKeys{}, err
	}
	return OneTimeKeys{Audience: secret.FromString(secret.New("").Digest().Hex()), DecryptionKey: key.Secret(), SigningSeed: secret.New("fk_")}, nil
}

// Empty reports whether there are no keys.
func (o OneTimeKeys) Empty() bool {
	return o.Audience.Empty() && o.DecryptionKey.Empty() && o.SigningSeed.Empty()
}

// Public returns the public keys.
func (o OneTimeKeys) Public() (PublicKeys, error) {
	key, err := orderformat.ParseDecryptionKey(o.DecryptionKey)
	if err != nil {
		return PublicKeys{}, err
	}
	signing, err := machinekey.Derive(o.SigningSeed, o.Audience.Reveal())
	if err != nil {
		return PublicKeys{}, err
	}
	audienceKey, err := orderformat.ParseAudienceKey(o.Audience.Reveal() + "." + key.Recipient())
	return PublicKeys{audienceKey, signing.Public()}, err
}

func keysSealLabel(machine string) string { return "fleet-admission-keys@v1 " + machine }

func (k PublicKeys) signedText() string { return k.AudienceKey.String() + "\n" + string(k.SigningKey) }

// SignAndSealKeys signs a machine's own keys, and encrypts them for everybody who has its entry. The plane must not learn an
// audience.
func (o OneTimeKeys) SignAndSealKeys(machine string, own PublicKeys) ([]byte, error) {
	signing, err := machinekey.Derive(o.SigningSeed, o.Audience.Reveal())
	if err != nil {
		return nil, err
	}
	signature, err := signing.SignRaw(machinekey.Keys, machine, []byte(own.signedText()))
	if err != nil {
		return nil, err
	}
	return seal(o.Audience, keysSealLabel(machine), own.signedText()+"\n"+hex.EncodeToString(signature))
}

// OpenAndVerifyKeys opens the result of OneTimeKeys.SignAndSealKeys. The receiver is OneTimeKeys.Public.
func (k PublicKeys) OpenAndVerifyKeys(machine string, sealed []byte) (PublicKeys, error) {
	text, err := open(secret.FromString(k.AudienceKey.Audience), keysSealLabel(machine), sealed)
	if err != nil {
		return PublicKeys{}, err
	}

	lines := strings.Split(text, "\n")
	if len(lines) != 3 {
		return PublicKeys{}, ErrForged
	}

	audienceKey, addressErr := orderformat.ParseAudienceKey(lines[0])
	own := PublicKeys{audienceKey, machinekey.Public(lines[1])}
	signature, signatureErr := hex.DecodeString(lines[2])
	if addressErr != nil || signatureErr != nil || k.SigningKey.VerifyRaw(machinekey.Keys, machine, []byte(own.signedText()), signature) != nil {
		return PublicKeys{}, ErrForged
	}

	return own, nil
}
