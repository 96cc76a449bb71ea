package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
)

// shelf lies under PREFIX-kept/ID/, which the lifecycle rule for PREFIX/ does not cover.
//
// S3 cannot end a single object. An object with an end therefore has it in headerUntil, and has the empty marker
// .ends/END.NAME (with "=" for each slash), which is written first. Markers sort by time, so one listing finds what is due. Each Put with an end
// removes some of that.
type shelf struct {
	bucket    *Bucket
	keyPrefix string // what precedes a name in its key
}

const (
	expiryMarkerDir = ".ends/" // no name begins with a dot
	expiryLayout    = "20060102T150405Z"
	headerUntil     = "X-Amz-Meta-Until"
	// maxSweepPerPut is how many expired objects one Put removes.
	maxSweepPerPut = 4
)

// Shelf implements depot.Storage.
func (b *Bucket) Shelf(team string) depot.Shelf {
	return shelf{b, b.shelvesPrefix() + depot.ShelfID(team) + "/"}
}

// shelvesPrefix returns the prefix of all shelves.
func (b *Bucket) shelvesPrefix() string {
	if b.location.Prefix == "" {
		return "kept/"
	}
	return b.location.Prefix + "-kept/"
}

// presignURL returns the URL for a request.
func (s shelf) presignURL(method, key string, lifetime time.Duration, query url.Values, header http.Header) (string, error) {
	b := s.bucket
	objectURL, err := b.signer.PresignHeader(context.Background(), method, b.location.Bucket, key, lifetime, query, header)
	if err != nil {
		return "", fmt.Errorf("cannot sign a request for bucket %s: %w", b.location.Bucket, err)
	}
	return objectURL.RequestURI(), nil
}

// sendWithoutBody sends a request, and reads the whole answer.
func (s shelf) sendWithoutBody(ctx context.Context, method, key string, query url.Values) (header http.Header, body []byte, err error) {
	objectURL, err := s.presignKeyOrBucket(method, key, query)
	if err != nil {
		return nil, nil, err
	}
	err = RetryWhileBusy(ctx, func() (err error) {
		header, body, err = s.bucket.DoPresigned(ctx, method, objectURL)
		return err
	})
	return header, body, s.withPermissionHint(err)
}

// presignKeyOrBucket is like presignURL, and also signs for the bucket itself, which the library does not presign.
func (s shelf) presignKeyOrBucket(method, key string, query url.Values) (string, error) {
	if key != "" {
		return s.presignURL(method, key, time.Hour, query, nil)
	}
	b := s.bucket
	request, err := http.NewRequest(method, b.originURL+"/"+b.location.Bucket+"/?"+query.Encode(), nil)
	if err != nil {
		return "", err
	}
	signed := signer.PreSignV4(*request, b.keys.accessKeyID, b.keys.secret.Reveal(), b.keys.sessionToken.Reveal(),
		b.location.Region, int64(time.Hour.Seconds()))
	return signed.URL.RequestURI(), nil
}

// withPermissionHint names the permissions that a refused request lacks.
func (s shelf) withPermissionHint(err error) error {
	if !hasStatus(err, http.StatusForbidden) {
		return err
	}
	return fault.New(fault.Refused, "depot_refused", "%w", err).
		WithHint("the credentials need s3:ListBucket, and s3:GetObject, s3:PutObject and s3:DeleteObject for %s/%s*", s.bucket.location.Bucket, s.bucket.shelvesPrefix())
}

func hasStatus(err error, status int) bool {
	refusal, refused := errors.AsType[*depot.Refusal](err)
	return refused && refusal.Status == status
}

// listObjectsResult is an answer to ListObjectsV2.
type listObjectsResult struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	IsTruncated           bool     `xml:"IsTruncated"`
	NextContinuationToken string   `xml:"NextContinuationToken"`
	Contents              []struct {
		Key          string    `xml:"Key"`
		Size         int64     `xml:"Size"`
		LastModified time.Time `xml:"LastModified"`
	} `xml:"Contents"`
}

func (s shelf) listPage(ctx context.Context, query url.Values) (page listObjectsResult, err error) {
	query.Set("list-type", "2")
	_, text, err := s.sendWithoutBody(ctx, http.MethodGet, "", query)
	if err == nil && xml.Unmarshal(text, &page) != nil {
		err = depot.ErrBadListing
	}
	return page, err
}

func (s shelf) List(ctx context.Context, prefix string) ([]depot.ShelfItem, error) {
	var items []depot.ShelfItem
	query := url.Values{"prefix": {s.keyPrefix + prefix}}
	for range depot.MaxShelfItems / 100 {
		page, err := s.listPage(ctx, query)
		if err != nil {
			return nil, err
		}

		for _, object := range page.Contents {
			if name := strings.TrimPrefix(object.Key, s.keyPrefix); depot.CheckShelfName(name) == nil {
				items = append(items, depot.ShelfItem{Name: name, Size: object.Size, StoredAt: object.LastModified})
			}
		}

		if !page.IsTruncated { // a store that is built on directories lists "a/b" before "a.b"
			slices.SortFunc(items, func(a, b depot.ShelfItem) int { return strings.Compare(a.Name, b.Name) })
			return depot.AppendListingPage(nil, items, prefix)
		}

		if page.NextContinuationToken == query.Get("continuation-token") || len(items) > depot.MaxShelfItems {
			break
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}

	return nil, depot.ErrBadListing
}

func (s shelf) Get(ctx context.Context, name string) (data []byte, err error) {
	objectURL, err := s.presignURL(http.MethodGet, s.keyPrefix+name, 24*time.Hour, nil, nil)
	if err = errors.Join(err, depot.CheckShelfName(name)); err != nil {
		return nil, err
	}

	err = RetryWhileBusy(ctx, func() (err error) {
		data, err = s.bucket.Download(ctx, objectURL)
		return err
	})
	if err == nil && len(data) == 0 {
		return data, s.checkNotDirectory(ctx, name)
	}

	return data, s.withPermissionHint(err)
}

// checkNotDirectory returns depot.ErrObjectNotFound for a directory, which some stores serve like an empty object.
func (s shelf) checkNotDirectory(ctx context.Context, name string) error {
	items, err := s.List(ctx, name)
	if err == nil && (len(items) == 0 || items[0].Name != name) {
		return depot.ErrObjectNotFound
	}
	return err
}

func (s shelf) ObjectURL(reserved depot.Reservation, name string) (string, error) {
	r, isBucket := reserved.(*reservation)
	if !isBucket {
		return "", depot.ErrForeignReservation
	}
	if err := depot.CheckShelfName(name); err != nil {
		return "", err
	}
	return s.presignURL(http.MethodGet, s.keyPrefix+name, r.urlLifetime(), nil, nil)
}

func (s shelf) Put(ctx context.Context, _ depot.Reservation, name string, data []byte, until time.Time) error {
	if err := depot.CheckShelfObject(name, data); err != nil {
		return err
	}

	location := s.bucket.location
	if until.IsZero() && location.Prefix == "" {
		return fault.New(fault.Refused, "depot_refused",
			"the depot uses the whole bucket %s, so its lifecycle rule would delete data that the team needs to keep", location.Bucket).
			WithHint("choose the bucket again with a prefix, such as s3://%s/fleet, and limit the rule to fleet/", location.Bucket)
	}

	if !until.IsZero() {
		s.removeSomeExpired(ctx)
	} else if s.bucket.hasExpiryRule(ctx, s.keyPrefix+name) {
		return s.bucket.errRuleCoversShelf()
	}

	respHeader, _, err := s.sendWithoutBody(ctx, http.MethodHead, s.keyPrefix+name, nil) // some stores ignore If-None-Match
	if errors.Is(err, depot.ErrObjectNotFound) {
		respHeader, err = s.putIfAbsent(ctx, name, data, until)
	}
	if err == nil && until.IsZero() && strings.Contains(respHeader.Get("X-Amz-Expiration"), "expiry-date") {
		return s.bucket.errRuleCoversShelf() // this header needs no right to read the rules
	}

	return err
}

// putIfAbsent stores an object unless it exists, and returns the header of the answer.
func (s shelf) putIfAbsent(ctx context.Context, name string, data []byte, until time.Time) (http.Header, error) {
	header := http.Header{"If-None-Match": {"*"}}
	if !until.IsZero() {
		end := until.UTC().Format(expiryLayout)
		header.Set(headerUntil, end)
		if _, err := s.putObject(ctx, expiryMarkerDir+end+"."+strings.ReplaceAll(name, "/", "="), nil, nil); err != nil {
			return nil, err
		}
	}

	respHeader, err := s.putObject(ctx, name, header, data)
	if hasStatus(err, http.StatusNotImplemented) {
		header.Del("If-None-Match")
		respHeader, err = s.putObject(ctx, name, header, data)
	}
	if hasStatus(err, http.StatusPreconditionFailed) {
		return nil, nil
	}

	return respHeader, err
}

func (s shelf) putObject(ctx context.Context, name string, header http.Header, data []byte) (http.Header, error) {
	objectURL, err := s.presignURL(http.MethodPut, s.keyPrefix+name, 24*time.Hour, nil, header)
	if err != nil {
		return nil, err
	}
	respHeader, err := s.bucket.PutPresigned(ctx, objectURL, header, data)
	return respHeader, s.withPermissionHint(err)
}

func (s shelf) Delete(ctx context.Context, _ depot.Reservation, name string) error {
	if err := depot.CheckShelfName(name); err != nil {
		return err
	}
	return s.remove(ctx, name)
}

func (s shelf) remove(ctx context.Context, name string) error {
	_, _, err := s.sendWithoutBody(ctx, http.MethodDelete, s.keyPrefix+name, nil)
	if errors.Is(err, depot.ErrObjectNotFound) {
		return nil
	}
	return err
}

// removeSomeExpired removes some objects that have expired. It stops at the first failure, which leaves the rest to the
// next caller, who may have the right to delete.
func (s shelf) removeSomeExpired(ctx context.Context) {
	page, _ := s.listPage(ctx, url.Values{"prefix": {s.keyPrefix + expiryMarkerDir}, "max-keys": {strconv.Itoa(maxSweepPerPut)}})
	now := time.Now().UTC().Format(expiryLayout)
	for _, object := range page.Contents[:min(len(page.Contents), maxSweepPerPut)] {
		marker := strings.TrimPrefix(object.Key, s.keyPrefix+expiryMarkerDir)
		end, name, _ := strings.Cut(marker, ".")
		name = strings.ReplaceAll(name, "=", "/")
		if depot.CheckShelfName(name) != nil { // such as the empty object with which some tools mark a folder
			continue
		}
		if end > now {
			return
		}

		header, _, err := s.sendWithoutBody(ctx, http.MethodHead, s.keyPrefix+name, nil)
		if err == nil && header.Get(headerUntil) == end { // otherwise the name was deleted and put again
			err = s.remove(ctx, name)
		}
		objectRemains := err != nil && !errors.Is(err, depot.ErrObjectNotFound)
		if objectRemains || s.remove(ctx, expiryMarkerDir+marker) != nil {
			return
		}
	}
}
