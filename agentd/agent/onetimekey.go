package agent

import (
	"encoding/json"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// oneTimeKeyFile is the content of agentpath.OneTimeKeyFile (R7).
type oneTimeKeyFile struct {
	AudienceKey string `json:"address"`
	PrivateKey  string `json:"key"`
	// OwnAudienceKey is the machine's audience and key when it joined. The key is void with any other, because a new
	// journal or a copy of the disk would run the orders again.
	OwnAudienceKey string    `json:"own"`
	Until          wire.Time `json:"until"` // by then, all orders from before the machine joined have expired
}

// AdoptOneTimeKey lets the machine accept the orders for the one-time key of its admission. It returns the machine's own keys.
func AdoptOneTimeKey(data string, admission *join.Admission, own orderformat.AudienceKey) (join.PublicKeys, error) {
	oneTime := admission.OneTimeKeys
	public, err := oneTime.Public()
	if err != nil {
		return join.PublicKeys{}, err
	}

	keys, err := EnsurePublicKeys(data, own)
	if err != nil {
		return join.PublicKeys{}, err
	}

	// The machine's clock cannot date the join: it may be in 1970 now, and be set before the orders arrive.
	until := wire.Time{Time: admission.ExpiresAt.Add(wire.MaxOrderLifetime + 24*time.Hour)}
	content, err := json.Marshal(oneTimeKeyFile{public.AudienceKey.String(), oneTime.DecryptionKey.Reveal(), own.String(), until})
	if err == nil {
		err = durable.WriteFile(filepath.Join(data, agentpath.OneTimeKeyFile), content, 0o600)
	}

	return keys, err
}

// EnsurePublicKeys returns the public keys of a machine with this audience and key. It creates the signing key if there is none.
func EnsurePublicKeys(data string, own orderformat.AudienceKey) (join.PublicKeys, error) {
	if err := ensureSigningKey(data); err != nil {
		return join.PublicKeys{}, err
	}
	signing, err := LoadSigningKey(data)
	if err != nil {
		return join.PublicKeys{}, err
	}
	return join.PublicKeys{AudienceKey: own, SigningKey: signing.Public()}, nil
}

// readOneTimeKey returns the public and the private part of the one-time key, or a nil key. It removes a key that has expired.
func readOneTimeKey(data string, own orderformat.AudienceKey, now time.Time) (orderformat.AudienceKey, order.Opener) {
	file := filepath.Join(data, agentpath.OneTimeKeyFile)
	var kept oneTimeKeyFile
	content, err := durable.ReadPrivate(file, 1<<10)
	if err != nil || json.Unmarshal(content, &kept) != nil {
		return orderformat.AudienceKey{}, nil
	}

	if now.After(kept.Until.Time) {
		durable.Remove(file) // it stays void if this fails
		return orderformat.AudienceKey{}, nil
	}

	at, addressErr := orderformat.ParseAudienceKey(kept.AudienceKey)
	key, keyErr := orderformat.ParseDecryptionKey(secret.FromString(kept.PrivateKey))
	if addressErr != nil || keyErr != nil || kept.OwnAudienceKey != own.String() {
		return orderformat.AudienceKey{}, nil
	}

	return at, key
}
