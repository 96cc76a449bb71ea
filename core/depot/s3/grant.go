package s3

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"path"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// dateLayout is the format of X-Amz-Date.
const dateLayout = "20060102T150405Z"

type reservation struct {
	bucket    *Bucket
	expiresAt time.Time
}

func (r *reservation) Until() time.Time { return r.expiresAt }

// urlLifetime returns how long a URL that is signed now must last. The library drops the fraction of a second from the lifetime
// and from the time of signing.
func (r *reservation) urlLifetime() time.Duration {
	return min(time.Until(r.expiresAt)+2*time.Second, maxURLLifetime)
}

func (r *reservation) ObjectURL(o depot.Object) (string, error) {
	objectURL, err := r.bucket.presignGet(o, r.urlLifetime())
	if err != nil {
		return "", err
	}
	return objectURL.RequestURI(), nil
}

func (r *reservation) Grant(slot depot.Slot, streams ...string) (wire.DepotGrant, error) {
	if r.bucket.UploadMethod.UsesPut() {
		return r.presignedPutsGrant(slot, streams)
	}
	return r.postFormGrant(slot, time.Now())
}

// FormGrantForOldAgent returns a grant for an agent that does not know presigned PUT, if the bucket accepts one for a while.
func FormGrantForOldAgent(reserved depot.Reservation, slot depot.Slot) (grant wire.DepotGrant, accepted bool) {
	r, isBucket := reserved.(*reservation)
	if !isBucket || r.bucket.UploadMethod == UploadByPut {
		return grant, false
	}
	grant, err := r.postFormGrant(slot, time.Now())
	return grant, err == nil
}

func (r *reservation) baseGrant() wire.DepotGrant {
	return wire.DepotGrant{URL: r.bucket.originURL, Pin: r.bucket.location.Pin, ValidUntil: wire.HashedTime{Time: r.expiresAt}}
}

// postFormGrant returns a POST policy for all objects of a slot. The library's own policy cannot have another time of signing
// than now, which ProbeUploadMethod needs.
func (r *reservation) postFormGrant(slot depot.Slot, signedAt time.Time) (wire.DepotGrant, error) {
	b := r.bucket
	signedAt = signedAt.UTC()
	fields := map[string]string{
		"bucket":           b.location.Bucket,
		"x-amz-algorithm":  "AWS4-HMAC-SHA256",
		"x-amz-credential": signer.GetCredential(b.keys.accessKeyID, b.location.Region, signedAt, signer.ServiceTypeS3),
		"x-amz-date":       signedAt.Format(dateLayout),
	}

	if token := b.keys.sessionToken.Reveal(); token != "" {
		fields["x-amz-security-token"] = token
	}

	conditions := [][]any{
		{"starts-with", "$key", b.slotKeyPrefix() + path.Dir(depot.Object{Slot: slot}.Name()) + "/"},
		{"content-length-range", 1, depot.MaxObjectBytes},
	}

	for name, value := range fields {
		conditions = append(conditions, []any{"eq", "$" + name, value})
	}

	policy, err := json.Marshal(map[string]any{"expiration": r.expiresAt.Format("2006-01-02T15:04:05.000Z"), "conditions": conditions})
	if err != nil {
		return wire.DepotGrant{}, err
	}

	fields["policy"] = base64.StdEncoding.EncodeToString(policy)
	fields["x-amz-signature"] = signer.PostPresignSignatureV4(fields["policy"], signedAt, b.keys.secret.Reveal(), b.location.Region)
	grant := r.baseGrant()
	grant.S3Form = &wire.DepotForm{Path: "/" + b.location.Bucket + "/", KeyPrefix: b.slotKeyPrefix(), Fields: fields}
	return grant, nil
}

// presignedPutsGrant returns a presigned PUT for each object that the streams can have.
func (r *reservation) presignedPutsGrant(slot depot.Slot, streams []string) (wire.DepotGrant, error) {
	b := r.bucket
	puts := &wire.DepotPuts{PathPrefix: "/" + b.location.Bucket + "/" + b.slotKeyPrefix(), SignaturesByStream: map[string][]byte{}}

	sample, err := b.presignGet(depot.Object{Slot: slot, Stream: depot.StreamOutput}, r.urlLifetime())
	if err != nil {
		return wire.DepotGrant{}, err
	}
	query := sample.Query()
	query.Del(depot.S3SignatureParameter)
	signedAt, err := time.Parse(dateLayout, query.Get("X-Amz-Date"))
	if err != nil {
		return wire.DepotGrant{}, err
	}
	puts.Query = s3utils.QueryEncode(query)

	for _, stream := range streams {
		for number := range depot.PresignedPutCount(stream) {
			o := depot.Object{Slot: slot, Stream: stream, SequenceNumber: number}
			signature := b.putSignature(sample.Host, puts.PathPrefix+o.Name(), puts.Query, signedAt)
			puts.SignaturesByStream[stream] = append(puts.SignaturesByStream[stream], signature...)
		}
	}

	grant := r.baseGrant()
	grant.PresignedPuts = puts
	return grant, nil
}

// putSignature returns the AWS Signature Version 4 of a presigned PUT. A grant's URLs share one query, which contains the time
// of signing, whereas the library reads the clock for each URL. Its function for POST policies signs any text.
func (b *Bucket) putSignature(host, path, query string, signedAt time.Time) []byte {
	request := fmt.Appendf(nil, "PUT\n%s\n%s\nhost:%s\n\nhost\nUNSIGNED-PAYLOAD", s3utils.EncodePath(path), query, host)
	scope := signedAt.Format("20060102") + "/" + b.location.Region + "/s3/aws4_request"
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", signedAt.Format(dateLayout), scope, sha256.Sum256(request))

	signature, _ := hex.DecodeString(signer.PostPresignSignatureV4(text, signedAt, b.keys.secret.Reveal(), b.location.Region))
	return signature
}
