package s3

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

type reservation struct {
	bucket *Bucket
	until  time.Time
}

func (r *reservation) Until() time.Time { return r.until }

// life returns how long a URL that is signed now must last. The library drops the fraction of a second from the life
// and from the time of signing.
func (r *reservation) life() time.Duration {
	return min(time.Until(r.until)+2*time.Second, longestLife)
}

func (r *reservation) ObjectURL(o depot.Object) (string, error) {
	objectURL, err := r.bucket.presign(o, r.life())
	if err != nil {
		return "", err
	}
	return objectURL.RequestURI(), nil
}

func (r *reservation) Grant(slot depot.Slot, streams ...string) (wire.DepotGrant, error) {
	if r.bucket.Uploads.ByPut() {
		return r.puts(slot, streams)
	}
	return r.form(slot, time.Now())
}

// FormOf returns a grant for an agent that does not know presigned PUT, if the bucket accepts one for a while.
func FormOf(room depot.Reservation, slot depot.Slot) (grant wire.DepotGrant, accepted bool) {
	r, isBucket := room.(*reservation)
	if !isBucket || r.bucket.Uploads == Puts {
		return grant, false
	}
	grant, err := r.form(slot, time.Now())
	return grant, err == nil
}

func (r *reservation) grant() wire.DepotGrant {
	return wire.DepotGrant{URL: r.bucket.origin, Pin: r.bucket.place.Pin, Until: wire.HashedTime{Time: r.until}}
}

// form returns a POST policy for all objects of a slot. The library's own policy cannot have another time of signing
// than now, which Probe needs.
func (r *reservation) form(slot depot.Slot, signedAt time.Time) (wire.DepotGrant, error) {
	b := r.bucket
	signedAt = signedAt.UTC()
	fields := map[string]string{
		"bucket":           b.place.Bucket,
		"x-amz-algorithm":  "AWS4-HMAC-SHA256",
		"x-amz-credential": signer.GetCredential(b.keys.id, b.place.Region, signedAt, signer.ServiceTypeS3),
		"x-amz-date":       signedAt.Format("20060102T150405Z"),
	}

	if token := b.keys.token.Reveal(); token != "" {
		fields["x-amz-security-token"] = token
	}

	conditions := [][]any{
		{"starts-with", "$key", b.prefix() + path.Dir(depot.Object{Slot: slot}.Name()) + "/"},
		{"content-length-range", 1, depot.MaxObject},
	}

	for name, value := range fields {
		conditions = append(conditions, []any{"eq", "$" + name, value})
	}

	policy, err := json.Marshal(map[string]any{"expiration": r.until.Format("2006-01-02T15:04:05.000Z"), "conditions": conditions})
	if err != nil {
		return wire.DepotGrant{}, err
	}

	fields["policy"] = base64.StdEncoding.EncodeToString(policy)
	fields["x-amz-signature"] = signer.PostPresignSignatureV4(fields["policy"], signedAt, b.keys.secret.Reveal(), b.place.Region)
	grant := r.grant()
	grant.Form = &wire.DepotForm{Path: "/" + b.place.Bucket + "/", Prefix: b.prefix(), Fields: fields}
	return grant, nil
}

var errSecondPassed = errors.New("cannot sign all of an order's upload URLs within one second")

// puts returns a presigned PUT for each object that the streams can have.
func (r *reservation) puts(slot depot.Slot, streams []string) (grant wire.DepotGrant, err error) {
	grant = r.grant()
	for range 20 {
		if grant.Puts, err = r.signPuts(slot, streams); !errors.Is(err, errSecondPassed) {
			break
		}
	}
	return grant, err
}

// signPuts needs all URLs to have the same query, which contains the time of signing.
func (r *reservation) signPuts(slot depot.Slot, streams []string) (*wire.DepotPuts, error) {
	b := r.bucket
	puts := &wire.DepotPuts{Path: "/" + b.place.Bucket + "/" + b.prefix(), Signatures: map[string][]byte{}}
	life := r.life()
	for _, stream := range streams {
		for number := range depot.PutsOf(stream) {
			o := depot.Object{Slot: slot, Stream: stream, Number: number}
			objectURL, err := b.signer.PresignedPutObject(context.Background(), b.place.Bucket, b.prefix()+o.Name(), life)
			if err != nil {
				return nil, fmt.Errorf("cannot sign a request for bucket %s: %w", b.place.Bucket, err)
			}

			query := objectURL.Query()
			signature, _ := hex.DecodeString(query.Get(depot.SignatureParameter))
			query.Del(depot.SignatureParameter)

			shared := query.Encode()
			if puts.Query != "" && puts.Query != shared {
				return nil, errSecondPassed
			}

			puts.Query = shared
			puts.Signatures[stream] = append(puts.Signatures[stream], signature...)
		}
	}

	return puts, nil
}
