// Package s3 makes an S3-compatible bucket a depot. The library only signs: a machine gets a POST policy for its slot or
// a presigned PUT for each of its objects (see UploadMethod), and presigned URLs for the files. All requests to the bucket go
// through depot.Client.
//
// S3 differs from the built-in depot in three ways. A signature lasts seven days at most, and no longer than its
// credentials. A policy limits the size of each object but not their number, and presigned PUTs limit the number but not
// the size. Only a lifecycle rule of the bucket removes the objects of slots.
//
// Only fleet-host may link this package. It must not know what an object contains, and asks no metadata service.
//
// # Stores
//
// With POST, a compromised machine can store any number of 8 MiB objects. With PUT, it can store 64 objects per order
// (641 with --fetch) of any size.
//
//   - SeaweedFS 4.18 supports POST, and is tested with machines.
//   - MinIO 2025-01-20 supports POST, and is tested without machines.
//   - Garage 2.2 needs PUT, a TLS proxy, and its s3_region as --region. It is tested without machines.
//   - According to their documentation, Amazon S3 supports POST, and Cloudflare R2 and Backblaze B2 need PUT. Google
//     Cloud Storage needs an HMAC key, and probably PUT.
//
// # Moving between buckets
//
// fleet uses one set of credentials. If two buckets need different ones, copy fleet-kept/ with the provider's tools,
// and switch with fleet depot use --no-copy.
package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/backoff"
)

// maxURLLifetime is how long a presigned URL can be valid.
const maxURLLifetime = 7 * 24 * time.Hour

// Bucket implements depot.Storage.
type Bucket struct {
	*depot.Client
	// UploadMethod says which grants the bucket gets. The caller sets it to the result of ProbeUploadMethod before the first use.
	UploadMethod UploadMethod

	location  depot.Location
	route     depot.Route
	keys      awsKeys
	signer    *minio.Client
	originURL string // the library chooses the host of a region at AWS

	rulesOnce sync.Once
	rules     []lifecycleRule
	rulesErr  error
}

// Open returns the bucket at a location. It does not connect to it yet.
func Open(location depot.Location, route depot.Route, getenv func(string) string) (*Bucket, error) {
	keys, err := findAWSKeys(getenv)
	if err != nil {
		return nil, err
	}

	b := &Bucket{location: location, route: route, keys: keys}
	// With a region, the library signs without a request.
	b.signer, err = minio.New(strings.TrimPrefix(location.URL, "https://"), &minio.Options{
		Creds:        credentials.NewStaticV4(keys.accessKeyID, keys.secret.Reveal(), keys.sessionToken.Reveal()),
		Secure:       true,
		Region:       location.Region,
		BucketLookup: minio.BucketLookupPath,
	})
	if err != nil {
		return nil, fmt.Errorf("cannot use the endpoint %s: %w", location.URL, err)
	}

	sample, err := b.presignGet(depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}, time.Minute)
	if err != nil {
		return nil, err
	}

	b.originURL = "https://" + sample.Host
	b.Client = depot.NewClient(b.originURL, location.Pin, route)
	return b, nil
}

// slotKeyPrefix returns what precedes the name of each object in its key.
func (b *Bucket) slotKeyPrefix() string {
	if b.location.Prefix == "" {
		return ""
	}
	return b.location.Prefix + "/"
}

func (b *Bucket) presignGet(o depot.Object, lifetime time.Duration) (*url.URL, error) {
	objectURL, err := b.signer.PresignedGetObject(context.Background(), b.location.Bucket, b.slotKeyPrefix()+o.Name(), lifetime, nil)
	if err != nil {
		return nil, fmt.Errorf("cannot sign a request for bucket %s: %w", b.location.Bucket, err)
	}
	return objectURL, nil
}

// Locate implements depot.Storage.
func (b *Bucket) Locate(o depot.Object) (*depot.Client, string, error) {
	objectURL, err := b.presignGet(o, time.Hour)
	if err != nil {
		return b.Client, "", err
	}
	return b.Client, objectURL.RequestURI(), nil
}

// Get implements depot.Storage.
func (b *Bucket) Get(ctx context.Context, o depot.Object) ([]byte, error) {
	_, objectURL, err := b.Locate(o)
	if err != nil {
		return nil, err
	}
	var data []byte
	err = RetryWhileBusy(ctx, func() (err error) {
		data, err = b.Download(ctx, objectURL)
		return err
	})
	return data, err
}

// isBusy reports whether the bucket asks for a later attempt.
func isBusy(err error) bool {
	refusal, refused := errors.AsType[*depot.Refusal](err)
	return refused && refusal.Status != http.StatusNotImplemented && (refusal.Status >= 500 || refusal.IsTransient())
}

// RetryWhileBusy makes up to five attempts while the bucket is busy. Its delays fit into depot.ReserveTimeout.
func RetryWhileBusy(ctx context.Context, attempt func() error) error {
	delays := backoff.Delays{First: 100 * time.Millisecond, Limit: time.Second}
	for left := 4; ; left-- {
		err := attempt()
		if !isBusy(err) || left == 0 || delays.Wait(ctx) != nil {
			return err
		}
	}
}

// Reserve implements depot.Storage. It needs no SSH signature. It asks the bucket once, so that a submission learns of
// a bucket that is down or missing, or of credentials that were revoked.
func (b *Bucket) Reserve(ctx context.Context, need depot.ReserveOptions) (depot.Reservation, error) {
	reserved, err := b.reserve(ctx, need)
	if err != nil {
		return nil, err
	}
	return reserved, nil
}

func (b *Bucket) reserve(ctx context.Context, need depot.ReserveOptions) (*reservation, error) {
	end := b.keys.expiresAt
	if need.NeedsFullLifetime && b.keys.sessionToken.Reveal() != "" && end.IsZero() {
		return nil, fault.New(fault.Refused, "depot_refused",
			"an order with files must expire before the S3 session token does, but the token's expiry time is unknown").
			WithHint("set AWS_CREDENTIAL_EXPIRATION to the token's expiry time, or use a profile that fetches the token itself")
	}

	if !end.IsZero() && time.Now().After(end) {
		return nil, fault.New(fault.Refused, "depot_refused", "the S3 credentials expired at %s", end.Local().Format(time.DateTime))
	}

	ctx, cancel := context.WithTimeout(ctx, depot.ReserveTimeout)
	defer cancel()

	_, err := b.Get(ctx, depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput})
	if refusal, refused := errors.AsType[*depot.Refusal](err); refused && refusal.Status == http.StatusForbidden {
		return nil, fault.New(fault.Refused, "depot_refused", "%w", err).WithHint("the credentials need s3:ListBucket, s3:GetObject and s3:PutObject")
	}
	if err != nil && !errors.Is(err, depot.ErrObjectNotFound) {
		return nil, err
	}

	until := time.Now().Add(maxURLLifetime)
	if need.Until.Before(until) {
		until = need.Until
	}
	if !end.IsZero() && end.Before(until) {
		until = end
	}

	return &reservation{b, until.UTC().Truncate(time.Second)}, nil
}
