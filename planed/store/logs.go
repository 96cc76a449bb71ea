package store

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
)

// MaxLogBytes limits the compressed size of all uploaded logs together.
const MaxLogBytes = 256 << 20

// Errors about uploaded logs.
var (
	ErrNoLog    = errors.New("the machine has not uploaded a log in the last 24 hours")
	ErrLogsFull = errors.New("the plane has no space for more uploaded logs")
)

// LogUpload is a machine's answer to a request for its log.
type LogUpload struct {
	MachineRequest
	RequestedAt time.Time // when the log was requested; identifies the request
	// DecodeContent decodes the upload. It is called at most once, and only if the credential is accepted and the
	// plane is still waiting for this log.
	DecodeContent func() (packed []byte, truncated bool, err error)
}

// LogUploadResult is the outcome of a LogUpload.
type LogUploadResult struct {
	CredentialValidity machinecred.Validity // if it is neither Current nor Next, the upload was refused
	Stored             bool                 // false if the upload matches no open request
}

// Log is the log that a machine uploaded most recently.
type Log struct {
	RequestedAt, UploadedAt time.Time
	Truncated               bool
	Compressed              []byte // see package logtext
}

// Logs is the part of a store that handles uploaded logs.
//
// One transaction stores a log and clears its request (R16). After a crash, the store therefore has
// either the open request, which the machine answers again, or the whole log.
type Logs interface {
	// UploadLog replaces the log of a machine. It returns a *RateLimitError if the machine uploads too often, and
	// ErrLogsFull if the total size would exceed MaxLogBytes. An error from u.DecodeContent is returned unchanged.
	// After an error, the request stays open.
	UploadLog(ctx context.Context, u LogUpload) (LogUploadResult, error)
	// UploadedLog returns a log that is younger than wire.LogLifetime, or else ErrNoLog. It can also return
	// machine.ErrNotYours and the errors of Machines.Machine.
	UploadedLog(ctx context.Context, id string, by machine.Requester, now time.Time) (Log, error)
}
