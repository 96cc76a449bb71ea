package teamdir

import (
	"encoding/base64"
	"errors"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// ImagesDir holds the changes that record and retire disk images. Older versions of fleet ignore it.
const ImagesDir = "images"

// The parts of an image that a change can set. Retirement is separate, so that recording the image again cannot undo
// it.
const (
	partImage   = "image"
	partRetired = "retired"
)

// Image is the team's record of a disk image. Machines that boot from the image ask to join, and a member approves them
// (R7). Several images can share a name.
type Image struct {
	SigningKey   machinekey.Public `toml:"key"` // verifies requests, and identifies the image
	Name         string            `toml:"name"`
	MadeAt       time.Time         `toml:"made"`
	MadeBy       string            `toml:"by"`     // the name of the member who made it
	SealedSecret string            `toml:"sealed"` // join.ImageVerifier.SealSecret, encrypted for the team's key, in base64
	Retired      bool              `toml:"retired,omitempty"`
}

func (i *Image) check() error {
	if _, err := i.SigningKey.ParseSSHKey(); err != nil || wire.CheckName(i.Name) != nil {
		return errors.New("an image has an invalid name or key")
	}
	return nil
}

// DecryptSecret decrypts the image's secret with the team's private keys, and returns what is needed to read the join requests
// of machines that boot from the image. It returns false if none of the keys works.
func (i *Image) DecryptSecret(teamKeys []*depot.AgeKey) (join.ImageVerifier, bool) {
	sealed, _ := base64.StdEncoding.DecodeString(i.SealedSecret) // a damaged value fails to decrypt below
	for _, private := range teamKeys {
		if seal, err := private.Open(sealed); err == nil {
			return join.ImageVerifier{SealSecret: secret.FromString(string(seal)), PublicSigningKey: i.SigningKey}, true
		}
	}
	return join.ImageVerifier{}, false
}

func (r *dirReader) applyImages(c acceptedChange) {
	chain := r.nextState.Chain
	for _, image := range c.Value.Images {
		name := partImage
		if image.Retired {
			name = partRetired
		}
		chain.latestChangeByPart[partID{string(image.SigningKey), name}] = c
		image.Retired = image.Retired || chain.Images[image.SigningKey].Retired
		chain.Images[image.SigningKey] = image
	}
}

// AddImage records a new image in a team with a chain.
func (w Writer) AddImage(name, by string, image join.ImageVerifier, now time.Time) error {
	sealed, err := depot.Seal([]string{w.Accepted.View.Chain.TeamPublicKey}, []byte(image.SealSecret.Reveal()))
	if err != nil {
		return err
	}
	record := Image{SigningKey: image.PublicSigningKey, Name: name, MadeAt: now.UTC().Truncate(time.Second),
		MadeBy: by, SealedSecret: base64.StdEncoding.EncodeToString(sealed)}
	return w.writeChange(change{Header: w.nextHeader(), Images: []Image{record}})
}

// RetireImages marks images as retired. This cannot be undone.
func (w Writer) RetireImages(images []Image) error {
	c := change{Header: w.nextHeader()}
	for _, image := range images {
		image.Retired = true
		c.Images = append(c.Images, image)
	}
	return w.writeChange(c)
}
