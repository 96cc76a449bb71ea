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

// ImagesDir has the changes that record and retire disk images. Released programs do not read it.
const ImagesDir = "images"

// The parts of an image. A retirement is a part of its own, so that no later change undoes it.
const (
	partImage   = "image"
	partRetired = "retired"
)

// Image is the record of a disk image whose copies can ask for approval (R7). Several images can have one name.
type Image struct {
	Key     machinekey.Public `toml:"key"` // verifies requests, and identifies the image
	Name    string            `toml:"name"`
	Made    time.Time         `toml:"made"`
	By      string            `toml:"by"`     // the name of the member who made it
	Sealed  string            `toml:"sealed"` // join.Image.Seal, encrypted for the team's key, in base64
	Retired bool              `toml:"retired,omitempty"`
}

func (i *Image) check() error {
	if _, err := i.Key.SSH(); err != nil || wire.CheckName(i.Name) != nil {
		return errors.New("an image has an invalid name or key")
	}
	return nil
}

// Open returns what opens the requests of the image's copies. It reports false unless one of the private keys fits.
func (i *Image) Open(teamKeys []*depot.Key) (join.Image, bool) {
	sealed, _ := base64.StdEncoding.DecodeString(i.Sealed) // no key opens a damaged value
	for _, private := range teamKeys {
		if seal, err := private.Open(sealed); err == nil {
			return join.Image{Seal: secret.Of(string(seal)), Signing: i.Key}, true
		}
	}
	return join.Image{}, false
}

func (r *reader) applyImages(c acceptedChange) {
	chain := r.next.Chain
	for _, image := range c.Value.Images {
		name := partImage
		if image.Retired {
			name = partRetired
		}
		chain.parts[part{string(image.Key), name}] = c
		image.Retired = image.Retired || chain.Images[image.Key].Retired
		chain.Images[image.Key] = image
	}
}

// AddImage records a new image in a team with a chain.
func (w Writer) AddImage(name, by string, image join.Image, now time.Time) error {
	sealed, err := depot.Seal([]string{w.Accepted.View.Chain.Key}, []byte(image.Seal.Reveal()))
	if err != nil {
		return err
	}
	record := Image{Key: image.Signing, Name: name, Made: now.UTC().Truncate(time.Second), By: by, Sealed: base64.StdEncoding.EncodeToString(sealed)}
	return w.writeChange(change{Header: w.nextHeader(), Images: []Image{record}})
}

// RetireImages retires accepted images for ever.
func (w Writer) RetireImages(images []Image) error {
	c := change{Header: w.nextHeader()}
	for _, image := range images {
		image.Retired = true
		c.Images = append(c.Images, image)
	}
	return w.writeChange(c)
}
