package join

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

const (
	imageKeyTag  = "fleet-image-key@v1" // the first word of the file, which is one line of text
	imagePurpose = "fleet-image-request@v1"
	// MaxHardwareText limits a serial number and a model, in bytes.
	MaxHardwareText = 64
	// RequestCodeLength is the number of characters in the code of an ApprovalRequest: 90 bits. A long code that lacks its last
	// groups has another length.
	RequestCodeLength = 18
)

// ImageKey is the secret that all copies of one disk image have until they join.
type ImageKey struct {
	SealSecret  secret.Text // encrypts requests; the team's directory has it too
	SigningSeed secret.Text // of the key that signs requests; only the image has it
}

// ImageVerifier is what a team knows of an ImageKey. It opens requests, but cannot make one.
type ImageVerifier struct {
	SealSecret       secret.Text
	PublicSigningKey machinekey.Public
}

// NewImageKey returns a new key.
func NewImageKey() ImageKey {
	return ImageKey{SealSecret: secret.New(""), SigningSeed: secret.New("fk_")}
}

// Encode returns the content of the key's file, which contains the secrets.
func (k ImageKey) Encode() []byte {
	return []byte(imageKeyTag + " " + k.SealSecret.Reveal() + " " + k.SigningSeed.Reveal() + "\n")
}

// ParseImageKey reads what Encode wrote. Its error never quotes the input.
func ParseImageKey(b []byte) (ImageKey, error) {
	words := strings.Fields(string(b))
	if len(words) != 3 || words[0] != imageKeyTag || !isWellFormedSecret(words[1]) || !isWellFormedSecret(words[2]) {
		return ImageKey{}, errors.New("it is not an image key")
	}
	return ImageKey{SealSecret: secret.FromString(words[1]), SigningSeed: secret.FromString(words[2])}, nil
}

// Verifier returns the part that the team stores.
func (k ImageKey) Verifier() (ImageVerifier, error) {
	signing, err := machinekey.Derive(k.SigningSeed, imagePurpose)
	if err != nil {
		return ImageVerifier{}, err
	}
	return ImageVerifier{SealSecret: k.SealSecret, PublicSigningKey: signing.Public()}, nil
}

// ApprovalRequest is what a copy of an image says when it asks to be approved. Anybody who has the image can say all of it.
type ApprovalRequest struct {
	InstallationDigest, CredentialDigest secret.Digest
	PublicKeys
	SerialNumber, HardwareModel string // results of SanitizeHardwareText; they can be empty
}

// InMemoryPrefix starts the HardwareModel of a machine whose data directory does not survive a boot. It is no field of its
// own, because older command lines refuse a request with more fields.
const InMemoryPrefix = "(in memory) "

// SanitizeHardwareText returns a serial number or a model as an ApprovalRequest has it: printable ASCII, with single spaces.
func SanitizeHardwareText(text string) string {
	printable := strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return ' '
		}
		return c
	}, text)
	words := strings.Join(strings.Fields(printable), " ")
	return strings.TrimSpace(words[:min(len(words), MaxHardwareText)])
}

func (r ApprovalRequest) signedText() string {
	return strings.Join([]string{r.InstallationDigest.Hex(), r.CredentialDigest.Hex(), r.PublicKeys.signedText(), r.SerialNumber, r.HardwareModel}, "\n")
}

// FingerprintCode names the request on the machine's screen and in lists. It is a digest of the whole request, and no secret.
func (r ApprovalRequest) FingerprintCode() Code {
	sum := sha256.Sum256([]byte(r.signedText()))
	letters := sum[:RequestCodeLength]
	for i, c := range letters {
		letters[i] = wire.CodeAlphabet[c%32]
	}
	return Code{LookupPart: string(letters)}
}

// SignAndSealRequest signs a request, and encrypts it for the team. The plane must not learn an audience.
func (k ImageKey) SignAndSealRequest(r ApprovalRequest) ([]byte, error) {
	signing, err := machinekey.Derive(k.SigningSeed, imagePurpose)
	if err != nil {
		return nil, err
	}
	signature, err := signing.SignRaw(machinekey.Keys, imagePurpose, []byte(r.signedText()))
	if err != nil {
		return nil, err
	}
	return seal(k.SealSecret, imagePurpose, r.signedText()+"\n"+hex.EncodeToString(signature))
}

// OpenAndVerifyRequest opens the result of ImageKey.SignAndSealRequest. It returns ErrForged for anything else.
func (i ImageVerifier) OpenAndVerifyRequest(sealed []byte) (ApprovalRequest, error) {
	text, err := open(i.SealSecret, imagePurpose, sealed)
	lines := strings.Split(text, "\n")
	if err != nil || len(lines) != 7 {
		return ApprovalRequest{}, ErrForged
	}

	installation, installationErr := secret.ParseDigest(lines[0])
	credential, credentialErr := secret.ParseDigest(lines[1])
	audienceKey, addressErr := orderformat.ParseAudienceKey(lines[2])
	r := ApprovalRequest{installation, credential, PublicKeys{audienceKey, machinekey.Public(lines[3])},
		SanitizeHardwareText(lines[4]), SanitizeHardwareText(lines[5])}
	_, keyErr := r.SigningKey.ParseSSHKey()

	signature, signatureErr := hex.DecodeString(lines[6])
	if errors.Join(installationErr, credentialErr, addressErr, keyErr, signatureErr) != nil {
		return ApprovalRequest{}, ErrForged
	}
	if i.PublicSigningKey.VerifyRaw(machinekey.Keys, imagePurpose, []byte(r.signedText()), signature) != nil {
		return ApprovalRequest{}, ErrForged
	}

	return r, nil
}
