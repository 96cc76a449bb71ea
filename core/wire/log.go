package wire

import "time"

// PathLogUpload receives the end of agentd's log (POST). Package logtext has the format of the body.
// The query parameter "request" is the value of Requests.Logs that the upload answers, in RFC 3339.
// "truncated=true" means that the requested lines did not all fit.
const PathLogUpload = "/v1/uploads/logs"

// Limits of a requested log.
const (
	MaxLog          = 256 << 10 // in bytes, both before and after compression
	DefaultLogLines = 100
	MaxLogLines     = 100_000
	LogLife         = 24 * time.Hour // how long people can read an uploaded log
)

// LogReceipt answers an upload.
type LogReceipt struct {
	Machine string `json:"machine"`
	Stored  bool   `json:"stored"` // false: the request was answered before, or a newer request has replaced it
}

// SchemaLog is the schema of Log.
const SchemaLog = "fleet.log/v1"

// Log answers GET /v1/machines/{id}/log. It is the machine's latest upload.
type Log struct {
	Schema      string `json:"schema"`
	Machine     string `json:"machine"`
	RequestedAt Time   `json:"requested_at"`
	UploadedAt  Time   `json:"uploaded_at"`
	ExpiresAt   Time   `json:"expires_at"`
	Truncated   bool   `json:"truncated"` // older lines are missing because of MaxLog
	Text        string `json:"text"`      // whole lines
}
