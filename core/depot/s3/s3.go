// Package s3 makes an S3-compatible bucket a depot. The library only signs: a machine gets a POST policy for its slot,
// and presigned URLs for the files. All requests go through depot.Client.
//
// S3 differs from the built-in depot in three ways. A signature lasts seven days at most. A policy limits the size of
// each object, but not their number. Only a lifecycle rule of the bucket removes objects.
//
// Only fleet-host may link this package. It must not know what an object contains.
package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// longestLife is how long a presigned URL can be valid.
const longestLife = 7 * 24 * time.Hour

// Bucket implements depot.Storage.
type Bucket struct {
	*depot.Client
	place     depot.Place
	signer    *minio.Client
	origin    string // the library chooses the host of a region at AWS
	temporary bool   // the credentials have an end that fleet does not know
}

// Open returns the bucket at a place. It does not connect yet.
func Open(place depot.Place, route depot.Route, getenv func(string) string) (*Bucket, error) {
	keys, err := findCredentials(getenv)
	if err != nil {
		return nil, err
	}
	b := &Bucket{place: place, temporary: keys.SessionToken != ""}
	// With a region, the library signs without a request.
	b.signer, err = minio.New(strings.TrimPrefix(place.URL, "https://"), &minio.Options{
		Creds:        credentials.NewStaticV4(keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken),
		Secure:       true,
		Region:       place.Region,
		BucketLookup: minio.BucketLookupPath,
	})
	if err != nil {
		return nil, fmt.Errorf("cannot use the endpoint %s: %w", place.URL, err)
	}
	sample, err := b.presign(depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output}, time.Minute)
	if err != nil {
		return nil, err
	}
	b.origin = "https://" + sample.Host
	b.Client = depot.NewClient(b.origin, place.Pin, route)
	return b, nil
}

// findCredentials looks where the AWS tools do, but asks no metadata service.
func findCredentials(getenv func(string) string) (credentials.Value, error) {
	keys := credentials.Value{
		AccessKeyID:     getenv("AWS_ACCESS_KEY_ID"),
		SecretAccessKey: getenv("AWS_SECRET_ACCESS_KEY"),
		SessionToken:    getenv("AWS_SESSION_TOKEN"),
	}
	if keys.AccessKeyID != "" && keys.SecretAccessKey != "" {
		return keys, nil
	}
	file := cmp.Or(getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(getenv("HOME"), ".aws", "credentials"))
	profile := cmp.Or(getenv("AWS_PROFILE"), "default")
	keys, err := credentials.NewFileAWSCredentials(file, profile).GetWithContext(nil)
	if err != nil || keys.AccessKeyID == "" || keys.SecretAccessKey == "" { // the text of err might quote the file
		return keys, fmt.Errorf("no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the profile %s in %s", profile, file)
	}
	return keys, nil
}

// prefix returns what precedes the name of each object in its key.
func (b *Bucket) prefix() string {
	if b.place.Prefix == "" {
		return ""
	}
	return b.place.Prefix + "/"
}

func (b *Bucket) presign(o depot.Object, life time.Duration) (*url.URL, error) {
	link, err := b.signer.PresignedGetObject(context.Background(), b.place.Bucket, b.prefix()+o.Name(), life, nil)
	if err != nil {
		return nil, fmt.Errorf("cannot sign for the bucket %s: %w", b.place.Bucket, err)
	}
	return link, nil
}

// Get implements depot.Storage.
func (b *Bucket) Get(ctx context.Context, o depot.Object) ([]byte, error) {
	link, err := b.presign(o, time.Hour)
	if err != nil {
		return nil, err
	}
	return b.Follow(ctx, link.RequestURI())
}

// Reserve implements depot.Storage. It needs no SSH signature. It asks the bucket once, so that a submission learns of
// a bucket that is down, or of credentials that were revoked.
func (b *Bucket) Reserve(ctx context.Context, need depot.Need) (depot.Reservation, error) {
	if need.Files && b.temporary {
		return nil, errors.New("files need S3 credentials without a session token, because an order could outlive temporary ones")
	}
	ctx, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
	defer cancel()
	_, err := b.Get(ctx, depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output})
	if refusal, refused := errors.AsType[*depot.Refusal](err); refused && refusal.Status == http.StatusForbidden {
		return nil, fault.New(fault.Refused, "depot_refused", "%w", err).WithHint("the credentials need s3:ListBucket, s3:GetObject and s3:PutObject")
	}
	if err != nil && !errors.Is(err, depot.ErrMissing) {
		return nil, err
	}
	until := time.Now().Add(longestLife)
	if need.Until.Before(until) {
		until = need.Until
	}
	return &reservation{b, until.UTC().Truncate(time.Second)}, nil
}

type reservation struct {
	bucket *Bucket
	until  time.Time
}

func (r *reservation) Until() time.Time { return r.until }

func (r *reservation) Grant(slot depot.Slot) (wire.DepotGrant, error) {
	b := r.bucket
	policy := minio.NewPostPolicy()
	err := errors.Join(
		policy.SetBucket(b.place.Bucket),
		policy.SetKeyStartsWith(b.prefix()+path.Dir(depot.Object{Slot: slot}.Name())+"/"),
		policy.SetContentLengthRange(1, depot.MaxObject),
		policy.SetExpires(r.until),
	)
	if err != nil {
		return wire.DepotGrant{}, err
	}
	target, fields, err := b.signer.PresignedPostPolicy(context.Background(), policy)
	if err != nil {
		return wire.DepotGrant{}, fmt.Errorf("cannot sign for the bucket %s: %w", b.place.Bucket, err)
	}
	delete(fields, "key")
	form := &wire.DepotForm{Path: target.RequestURI(), Prefix: b.prefix(), Fields: fields}
	return wire.DepotGrant{URL: b.origin, Pin: b.place.Pin, Form: form, Until: wire.HashedTime{Time: r.until}}, nil
}

func (r *reservation) Link(o depot.Object) (string, error) {
	// The library drops the fraction of a second from the life and from the time of signing.
	link, err := r.bucket.presign(o, min(time.Until(r.until)+2*time.Second, longestLife))
	if err != nil {
		return "", err
	}
	return link.RequestURI(), nil
}
