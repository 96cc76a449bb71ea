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
	Audience    secret.Text // the audience of the machine's first orders
	Key         secret.Text // an orderformat.Key for that audience
	SigningSeed secret.Text // of the key that signs the machine's own keys
}

// Keys are the public keys of a machine, or those of a OneTimeKeys.
type Keys struct {
	AudienceKey orderformat.AudienceKey
	SigningKey  machinekey.Public
}

// NewOneTime returns new keys.
func NewOneTime() (OneTimeKeys, error) {
	key, err := orderformat.NewKey()
	if err != nil {
		return OneTimeKeys{}, err
	}
	return OneTimeKeys{Audience: secret.FromString(secret.New("").Digest().Hex()), Key: key.Secret(), SigningSeed: secret.New("fk_")}, nil
}

// Empty reports whether there are no keys.
func (o OneTimeKeys) Empty() bool {
	return o.Audience.Empty() && o.Key.Empty() && o.SigningSeed.Empty()
}

// Public returns the public keys.
func (o OneTimeKeys) Public() (Keys, error) {
	key, err := orderformat.ParseKey(o.Key)
	if err != nil {
		return Keys{}, err
	}
	signing, err := machinekey.Derive(o.SigningSeed, o.Audience.Reveal())
	if err != nil {
		return Keys{}, err
	}
	audienceKey, err := orderformat.ParseAudienceKey(o.Audience.Reveal() + "." + key.Recipient())
	return Keys{audienceKey, signing.Public()}, err
}

func keysPurpose(machine string) string { return "fleet-admission-keys@v1 " + machine }

func (k Keys) text() string { return k.AudienceKey.String() + "\n" + string(k.SigningKey) }

// SealKeys signs a machine's own keys, and encrypts them for everybody who has its entry. The plane must not learn an
// audience.
func (o OneTimeKeys) SealKeys(machine string, own Keys) ([]byte, error) {
	signing, err := machinekey.Derive(o.SigningSeed, o.Audience.Reveal())
	if err != nil {
		return nil, err
	}
	signature, err := signing.SignRaw(machinekey.Keys, machine, []byte(own.text()))
	if err != nil {
		return nil, err
	}
	return seal(o.Audience, keysPurpose(machine), own.text()+"\n"+hex.EncodeToString(signature))
}

// OpenKeys opens the result of OneTimeKeys.SealKeys. The receiver is OneTimeKeys.Public.
func (k Keys) OpenKeys(machine string, sealed []byte) (Keys, error) {
	text, err := open(secret.FromString(k.AudienceKey.Audience), keysPurpose(machine), sealed)
	if err != nil {
		return Keys{}, err
	}

	lines := strings.Split(text, "\n")
	if len(lines) != 3 {
		return Keys{}, ErrForged
	}

	audienceKey, addressErr := orderformat.ParseAudienceKey(lines[0])
	own := Keys{audienceKey, machinekey.Public(lines[1])}
	signature, signatureErr := hex.DecodeString(lines[2])
	if addressErr != nil || signatureErr != nil || k.SigningKey.VerifyRaw(machinekey.Keys, machine, []byte(own.text()), signature) != nil {
		return Keys{}, ErrForged
	}

	return own, nil
}
