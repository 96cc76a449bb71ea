package wire

import "time"

// PathLogUpload receives the last lines of agentd's log (POST), in the format that package logtext defines.
// The "request" query parameter echoes Requests.LogsRequestedAt, in RFC 3339. "truncated=true" means that the requested
// lines did not all fit.
const PathLogUpload = "/v1/uploads/logs"

// Limits on the agent logs that machines upload to the plane.
const (
	MaxLogBytes     = 256 << 10 // in bytes, both before and after compression
	DefaultLogLines = 100
	MaxLogLines     = 100_000
	LogLifetime     = 24 * time.Hour // how long people can read an uploaded log
)

// LogReceipt is the plane's response to a log upload.
type LogReceipt struct {
	MachineID string `json:"machine"`
	Stored    bool   `json:"stored"` // false if the log request was already answered or has been superseded
}

// SchemaLog is the schema of Log.
const SchemaLog = "fleet.log/v1"

// Log answers GET /v1/machines/{id}/log. It is the machine's latest upload.
type Log struct {
	Schema      string `json:"schema"`
	MachineID   string `json:"machine"`      // the machine's ID
	RequestedAt Time   `json:"requested_at"` // when a user requested the log
	UploadedAt  Time   `json:"uploaded_at"`  // when the machine uploaded it
	ExpiresAt   Time   `json:"expires_at"`   // when the plane deletes it
	Truncated   bool   `json:"truncated"`    // older lines were dropped to stay within MaxLogBytes
	Text        string `json:"text"`         // whole lines
}
