package depot

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
)

// A bucket without POST policies needs a presigned PUT for each object, so a stream has a fixed number of objects.
const (
	// OutputPuts is the number of objects of Output. The last FullPuts of them are kept for whole parts and for the end.
	OutputPuts = 64
	FullPuts   = 24
	// SignatureParameter is the only parameter in which the URLs of a wire.DepotPuts differ.
	SignatureParameter = "X-Amz-Signature"
)

// PutsOf returns the number of presigned PUTs that a stream gets.
func PutsOf(stream string) int {
	switch stream {
	case Output:
		return OutputPuts
	case Index:
		return 1
	}
	return FilesLimit/FilesPiece + 1
}

// putPresigned sends an object to its presigned URL.
func (w *Writer) putPresigned(ctx context.Context, o Object, data []byte) error {
	puts := w.grant.Puts
	signatures := puts.Signatures[o.Stream]
	end := (o.Number + 1) * sha256.Size
	if end > len(signatures) {
		return &Refusal{http.StatusRequestEntityTooLarge, "the order has used up its reserved storage"}
	}
	objectURL := puts.Path + o.Name() + "?" + puts.Query + "&" + SignatureParameter + "=" + hex.EncodeToString(signatures[end-sha256.Size:end])
	_, err := w.sendWhole(ctx, request{method: http.MethodPut, path: objectURL, body: [][]byte{data}})
	return err
}
