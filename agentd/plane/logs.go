package plane

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// uploadTimeout is the timeout for a log upload. It is long enough for a slow connection.
const uploadTimeout = 2 * time.Minute

// UploadLog sends the log that the plane has requested. `packed` and `truncated` are the results of
// logtext.CompressTail.
func (c *Client) UploadLog(ctx context.Context, cred credential.Credential, request time.Time, packed []byte, truncated bool) error {
	q := url.Values{"request": {request.UTC().Format(time.RFC3339Nano)}, "truncated": {strconv.FormatBool(truncated)}}
	var receipt wire.LogReceipt
	if err := c.post(ctx, wire.PathLogUpload+"?"+q.Encode(), cred, "", packed, &receipt); err != nil {
		return err
	}
	if receipt.MachineID != cred.MachineID {
		return &Refusal{HTTPStatus: http.StatusOK, Message: "the response is for another machine"}
	}
	return nil
}
