package s3

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// UploadMethod says how a bucket lets machines upload. The values are stored.
type UploadMethod string

// The results of ProbeUploadMethod.
const (
	UploadByForm      UploadMethod = "post"            // a POST policy
	UploadByPut       UploadMethod = "put"             // presigned PUT, because the bucket refuses POST policies
	UploadByPutOrForm UploadMethod = "put_or_new_post" // presigned PUT, because the bucket refuses a POST policy once it is some days old
)

// UsesPut reports whether grants have presigned PUTs.
func (u UploadMethod) UsesPut() bool { return u == UploadByPut || u == UploadByPutOrForm }

// probeFormAge is the age of the form with which ProbeUploadMethod stands in for a machine that was off for a weekend.
const probeFormAge = 60 * time.Hour

// ProbeUploadMethod finds out how machines can upload, and stores up to two small objects for that. It prefers forms, which
// limit the size of an object. A failure that may pass is an error, and decides nothing.
func (b *Bucket) ProbeUploadMethod(ctx context.Context) (UploadMethod, error) {
	reserved, err := b.reserve(ctx, depot.ReserveOptions{Until: time.Now().Add(2 * time.Hour)})
	if err != nil {
		return "", err
	}

	form := func(age time.Duration) error {
		return b.testUpload(ctx, func(slot depot.Slot) (wire.DepotGrant, error) {
			return reserved.postFormGrant(slot, time.Now().Add(-age))
		})
	}
	if err := form(probeFormAge); !isUploadUnsupported(err) {
		return UploadByForm, err
	}

	formErr := form(0)
	if formErr != nil && !isUploadUnsupported(formErr) {
		return "", formErr
	}

	putErr := b.testUpload(ctx, func(slot depot.Slot) (wire.DepotGrant, error) {
		return reserved.presignedPutsGrant(slot, []string{depot.StreamOutput})
	})
	switch {
	case formErr != nil && isUploadUnsupported(putErr):
		return "", fmt.Errorf("the bucket rejected both upload methods: POST: %v; PUT: %w", formErr, putErr)
	case formErr != nil:
		return UploadByPut, putErr
	case isUploadUnsupported(putErr):
		return UploadByForm, nil
	}

	return UploadByPutOrForm, putErr
}

// isUploadUnsupported reports whether the bucket has refused an upload for good, or has not stored it.
func isUploadUnsupported(err error) bool {
	isFinalRefusal := errors.As(err, new(*depot.Refusal)) && !isBusy(err)
	return errors.Is(err, depot.ErrObjectNotFound) || isFinalRefusal
}

// testUpload stores an object with a grant, and reads it back.
func (b *Bucket) testUpload(ctx context.Context, grantFor func(depot.Slot) (wire.DepotGrant, error)) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	o := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
	grant, err := grantFor(o.Slot)
	if err != nil {
		return err
	}

	writer := depot.NewSlotWriter(&grant, b.route)
	defer writer.Close()

	if err := RetryWhileBusy(ctx, func() error { return writer.Put(ctx, o, []byte("test")) }); err != nil {
		return err
	}

	_, err = b.Get(ctx, o)
	return err
}
