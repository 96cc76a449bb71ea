package s3

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// Uploads says how a bucket lets machines upload. The values are stored.
type Uploads string

// The results of Probe.
const (
	Forms      Uploads = "post"            // a POST policy
	Puts       Uploads = "put"             // presigned PUT, because the bucket refuses POST policies
	PutsOrForm Uploads = "put_or_new_post" // presigned PUT, because the bucket refuses a POST policy once it is some days old
)

// ByPut reports whether grants have presigned PUTs.
func (u Uploads) ByPut() bool { return u == Puts || u == PutsOrForm }

// formAge is the age of the form with which Probe stands in for a machine that was off for a weekend.
const formAge = 60 * time.Hour

// Probe finds out how machines can upload, and stores up to two small objects for that. It prefers forms, which limit the
// size of an object. A failure that may pass is an error, and decides nothing.
func (b *Bucket) Probe(ctx context.Context) (Uploads, error) {
	reserved, err := b.reserve(ctx, depot.Need{Until: time.Now().Add(2 * time.Hour)})
	if err != nil {
		return "", err
	}

	form := func(age time.Duration) error {
		return b.try(ctx, func(slot depot.Slot) (wire.DepotGrant, error) { return reserved.form(slot, time.Now().Add(-age)) })
	}
	if err := form(formAge); !unsupported(err) {
		return Forms, err
	}

	formErr := form(0)
	if formErr != nil && !unsupported(formErr) {
		return "", formErr
	}

	putErr := b.try(ctx, func(slot depot.Slot) (wire.DepotGrant, error) { return reserved.puts(slot, []string{depot.Output}) })
	switch {
	case formErr != nil && unsupported(putErr):
		return "", fmt.Errorf("the bucket rejected both upload methods: POST: %v; PUT: %w", formErr, putErr)
	case formErr != nil:
		return Puts, putErr
	case unsupported(putErr):
		return Forms, nil
	}

	return PutsOrForm, putErr
}

// unsupported reports whether the bucket has refused an upload for good, or has not stored it.
func unsupported(err error) bool {
	return errors.Is(err, depot.ErrMissing) || (errors.As(err, new(*depot.Refusal)) && !busy(err))
}

// try stores an object with a grant, and reads it back.
func (b *Bucket) try(ctx context.Context, grantFor func(depot.Slot) (wire.DepotGrant, error)) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	o := depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output}
	grant, err := grantFor(o.Slot)
	if err != nil {
		return err
	}

	writer := depot.NewWriter(&grant, b.route)
	defer writer.Close()

	if err := Retry(ctx, func() error { return writer.Put(ctx, o, []byte("test")) }); err != nil {
		return err
	}

	_, err = b.Get(ctx, o)
	return err
}
