package wire

// PathWatch reports changes below a directory, or to one file. The answer is JSON
// Lines, each a WatchEvent. It continues until the client disconnects. The query
// parameters are:
//
//   - path: what to watch
//   - shallow: report only the entries of the directory itself
//   - initial: first report what exists already
//   - from: continue after the event with this token
const PathWatch = "/v1/watch"

// SchemaWatch is the schema of WatchEvent.
const SchemaWatch = "fleet.watch/v1"

// Values of WatchEvent.Event. Events arrive in order, but may be duplicated. An event only says which path
// changed; the file may have changed again by the time the client reads it.
const (
	WatchReady      = "ready"      // all changes from now on are reported
	WatchExists     = "exists"     // the file already exists; sent before WatchReady if the "initial" parameter is set
	WatchCreated    = "created"    // the file appeared: it was created, linked, or moved from another directory
	WatchModified   = "modified"   // the content of the file changed
	WatchWritten    = "written"    // a file that was open for writing was closed
	WatchAttributes = "attributes" // the mode, owner, times or number of links changed
	WatchRemoved    = "removed"    // the file or directory was removed or moved elsewhere, with everything below it
	WatchRenamed    = "renamed"    // a file or directory tree was moved to Path, replacing anything there; FromPath is its old path
	// WatchOverflow means that events were lost; see WatchEvent.Reason. The client must read everything again
	// after the next WatchReady. A client that set the "initial" parameter must rebuild its file list from
	// the WatchExists events that follow.
	WatchOverflow = "overflow"
	// WatchUnwatched means that the agent does not report changes below the directory in WatchEvent.Path.
	// WatchEvent.Reason says why.
	WatchUnwatched = "unwatched"
	// WatchEnded is the last event. WatchEvent.Error says why the watch ended.
	WatchEnded = "ended"
)

// Values of WatchEvent.Reason.
const (
	// Reasons for WatchOverflow.
	OverflowKernel  = "kernel"  // the kernel's queue was full
	OverflowReader  = "reader"  // the client read too slowly
	OverflowResume  = "resume"  // the client reconnected, but the agent no longer has the events that it missed
	OverflowChanged = "changed" // a file system was unmounted, or a directory was replaced or swapped with another

	// Reasons for WatchUnwatched.
	UnwatchedForbidden = "forbidden" // the account is not allowed to read the directory
	UnwatchedTwice     = "twice"     // the same directory is already watched under another path
)

// Error codes for watches.
const (
	CodeWatchLimit = "watch_limit" // a system limit on file watches was reached; the error's hint says which one
	CodeWatchGone  = "watch_gone"  // the watched file or directory was removed or moved
)

// WatchEvent is one change.
type WatchEvent struct {
	Schema      string       `json:"schema,omitempty"`
	Machine     string       `json:"machine,omitempty"`   // the machine's ID
	Event       string       `json:"event"`               // what happened; events arrive in order, but may be duplicated
	Path        Bytes        `json:"path,omitempty"`      // relative to the watched path; empty for the watched path itself
	FromPath    Bytes        `json:"from,omitempty"`      // only in WatchRenamed: the old path
	IsDirectory bool         `json:"directory,omitempty"` // Path is or was a directory
	WatchedRoot Bytes        `json:"root,omitempty"`      // only in WatchReady: the absolute path of the watched file or directory
	Reason      string       `json:"reason,omitempty"`    // only in WatchOverflow and WatchUnwatched: why the event was sent
	Error       *ErrorDetail `json:"error,omitempty"`     // why the watch ended; set only for WatchEnded
	// ResumeToken is the position of this event in the stream. A client that reconnects with this token
	// gets the events after this one. If the agent no longer has them, the client gets a
	// WatchOverflow.
	ResumeToken string `json:"token"`
}
