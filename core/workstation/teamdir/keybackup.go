package teamdir

import (
	"bytes"
	"encoding/json"
	"io"

	"filippo.io/age"
	"filippo.io/age/agessh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
)

// KeyBackup holds the team's private keys, encrypted for the SSH key of the team's only administrator.
//
// Anyone could encrypt a fake backup for a public key, so the administrator also signs it with that SSH key. A new
// workstation checks the signature, and can then trust ListPin.
type KeyBackup struct {
	Kind           string          `json:"kind"`
	Team           string          `json:"team"`
	ListPin        teamlist.Digest `json:"pin"`
	TeamPublicKey  string          `json:"key"` // the team's public key at that pin
	SealedTeamKeys []byte          `json:"sealed"`
}

const kindKeyBackup = "key-backup"

// KeyBackupEnvelopeName returns the name under which the depot stores a key backup. The depot treats a backup like an
// invitation's depot.KeyEnvelope.
func KeyBackupEnvelopeName() string { return depot.HashedInvitationName(kindKeyBackup) }

// SupportsAgeEncryption reports whether age can encrypt for an SSH key. It can for Ed25519, and for RSA with 2,048 bits or more.
func SupportsAgeEncryption(key Key) bool {
	//lint:ignore SA1019 the backup must open with the SSH key alone
	_, err := agessh.ParseRecipient(key.SignerLine)
	return err == nil
}

// SealAndSignKeyBackup encrypts the team's private keys for an SSH key, and signs the result with the same key.
func SealAndSignKeyBackup(v *View, teamKeys []*depot.AgeKey, key teamlist.SigningKey) (teamlist.SignedFile, error) {
	public, err := key.PublicKey()
	if err != nil {
		return nil, err
	}

	//lint:ignore SA1019 the backup must open with the SSH key alone
	recipient, err := agessh.ParseRecipient(signerfile.FullAccessSigner(public).PublicKey)
	if err != nil {
		return nil, err
	}

	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err != nil {
		return nil, err
	}

	if _, err := w.Write(formatPrivateKeys(teamKeys)); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}

	text, err := json.Marshal(KeyBackup{Kind: kindKeyBackup, Team: v.MemberList.TeamID, ListPin: v.Chain.CurrentListPin,
		TeamPublicKey: v.Chain.TeamPublicKey, SealedTeamKeys: sealed.Bytes()})
	if err != nil {
		return nil, err
	}

	return teamlist.Sign(append(text, '\n'), key)
}

// VerifyKeyBackup parses a key backup. It returns nil unless the backup belongs to this team and was signed by the key
// with this fingerprint.
func VerifyKeyBackup(f teamlist.SignedFile, team, fingerprint string) *KeyBackup {
	if len(f) > maxEnvelopeBytes {
		return nil
	}
	if signer, err := f.VerifySignature(); err != nil || signer != fingerprint {
		return nil
	}
	var backup KeyBackup
	if json.Unmarshal(f.SignedText(), &backup) != nil || backup.Kind != kindKeyBackup || backup.Team != team {
		return nil
	}
	return &backup
}

// Decrypt decrypts the team's private keys.
func (b *KeyBackup) Decrypt(identity age.Identity) ([]*depot.AgeKey, error) {
	r, err := age.Decrypt(bytes.NewReader(b.SealedTeamKeys), identity)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	return parsePrivateKeys(text), err
}
