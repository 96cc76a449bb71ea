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
	// MaxDescription limits a serial number and a model, in bytes.
	MaxDescription = 64
	// RequestCodeLength is the number of characters in the code of a Request: 90 bits. A long code that lacks its last
	// groups has another length.
	RequestCodeLength = 18
)

// ImageKey is the secret that all copies of one disk image have until they join.
type ImageKey struct {
	SealSecret  secret.Text // encrypts requests; the team's directory has it too
	SigningSeed secret.Text // of the key that signs requests; only the image has it
}

// Image is what a team knows of an ImageKey. It opens requests, but cannot make one.
type Image struct {
	SealSecret secret.Text
	SigningKey machinekey.Public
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
	if len(words) != 3 || words[0] != imageKeyTag || !isSecret(words[1]) || !isSecret(words[2]) {
		return ImageKey{}, errors.New("it is not an image key")
	}
	return ImageKey{SealSecret: secret.FromString(words[1]), SigningSeed: secret.FromString(words[2])}, nil
}

// Public returns the part that the team stores.
func (k ImageKey) Public() (Image, error) {
	signing, err := machinekey.Derive(k.SigningSeed, imagePurpose)
	if err != nil {
		return Image{}, err
	}
	return Image{SealSecret: k.SealSecret, SigningKey: signing.Public()}, nil
}

// Request is what a copy of an image says when it asks to be approved. Anybody who has the image can say all of it.
type Request struct {
	Installation, Credential secret.Digest
	Keys
	Serial, Model string // results of SanitizeDescription; they can be empty
}

// InMemoryPrefix starts the Model of a machine whose data directory does not survive a boot. It is no field of its own, because
// older command lines refuse a request with more fields.
const InMemoryPrefix = "(in memory) "

// SanitizeDescription returns a serial number or a model as a Request has it: printable ASCII, with single spaces.
func SanitizeDescription(text string) string {
	printable := strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return ' '
		}
		return c
	}, text)
	words := strings.Join(strings.Fields(printable), " ")
	return strings.TrimSpace(words[:min(len(words), MaxDescription)])
}

func (r Request) text() string {
	return strings.Join([]string{r.Installation.Hex(), r.Credential.Hex(), r.Keys.text(), r.Serial, r.Model}, "\n")
}

// Code names the request on the machine's screen and in lists. It is a digest of the whole request, and no secret.
func (r Request) Code() Code {
	sum := sha256.Sum256([]byte(r.text()))
	letters := sum[:RequestCodeLength]
	for i, c := range letters {
		letters[i] = wire.CodeAlphabet[c%32]
	}
	return Code{Short: string(letters)}
}

// SealRequest signs a request, and encrypts it for the team. The plane must not learn an audience.
func (k ImageKey) SealRequest(r Request) ([]byte, error) {
	signing, err := machinekey.Derive(k.SigningSeed, imagePurpose)
	if err != nil {
		return nil, err
	}
	signature, err := signing.SignRaw(machinekey.Keys, imagePurpose, []byte(r.text()))
	if err != nil {
		return nil, err
	}
	return seal(k.SealSecret, imagePurpose, r.text()+"\n"+hex.EncodeToString(signature))
}

// OpenRequest opens the result of ImageKey.SealRequest. It returns ErrForged for anything else.
func (i Image) OpenRequest(sealed []byte) (Request, error) {
	text, err := open(i.SealSecret, imagePurpose, sealed)
	lines := strings.Split(text, "\n")
	if err != nil || len(lines) != 7 {
		return Request{}, ErrForged
	}

	installation, installationErr := secret.ParseDigest(lines[0])
	credential, credentialErr := secret.ParseDigest(lines[1])
	audienceKey, addressErr := orderformat.ParseAudienceKey(lines[2])
	r := Request{installation, credential, Keys{audienceKey, machinekey.Public(lines[3])}, SanitizeDescription(lines[4]), SanitizeDescription(lines[5])}
	_, keyErr := r.SigningKey.SSH()

	signature, signatureErr := hex.DecodeString(lines[6])
	if errors.Join(installationErr, credentialErr, addressErr, keyErr, signatureErr) != nil {
		return Request{}, ErrForged
	}
	if i.SigningKey.VerifyRaw(machinekey.Keys, imagePurpose, []byte(r.text()), signature) != nil {
		return Request{}, ErrForged
	}

	return r, nil
}
