package depot

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
)

// A bucket without POST policies needs a presigned PUT for each object, so a stream has a fixed number of objects.
const (
	// MaxOutputPuts is the number of objects of StreamOutput. The last ReservedOutputPuts of them are kept for whole parts
	// and for the end.
	MaxOutputPuts      = 64
	ReservedOutputPuts = 24
	// S3SignatureParameter is the only parameter in which the URLs of a wire.DepotPuts differ.
	S3SignatureParameter = "X-Amz-Signature"
)

// PresignedPutCount returns the number of presigned PUTs that a stream gets.
func PresignedPutCount(stream string) int {
	switch stream {
	case StreamOutput:
		return MaxOutputPuts
	case StreamIndex:
		return 1
	}
	return MaxStoredArchiveBytes/FilesPieceBytes + 1
}

// putPresigned sends an object to its presigned URL.
func (w *SlotWriter) putPresigned(ctx context.Context, o Object, data []byte) error {
	puts := w.grant.PresignedPuts
	signatures := puts.SignaturesByStream[o.Stream]
	end := (o.SequenceNumber + 1) * sha256.Size
	if end > len(signatures) {
		return &Refusal{Status: http.StatusRequestEntityTooLarge, Text: "the order has used up its reserved storage"}
	}
	objectURL := puts.PathPrefix + o.Name() + "?" + puts.Query + "&" + S3SignatureParameter + "=" + hex.EncodeToString(signatures[end-sha256.Size:end])
	_, err := w.sendNonResumable(ctx, request{method: http.MethodPut, path: objectURL, bodyParts: [][]byte{data}})
	return err
}
