package command

// MuxPolicy says whether the mux, the process that shares a person's SSH connections, may run a command on behalf of the
// process that the person started. The zero value forbids it. If the mux declines a command, or the command fails
// before it has begun, the person's process runs it again by itself.
type MuxPolicy struct {
	CommitPoint CommitPoint
	// Accepts, if set, is called after the flags are bound. The mux declines the call if Accepts returns false.
	Accepts func(c *Call) bool
}

// CommitPoint is the moment from which the mux is responsible for a command, and releases its output.
type CommitPoint int

// Values of CommitPoint.
const (
	NotInMux CommitPoint = iota
	// CommitOnOutput is for a command that only reads. It begins when it has succeeded, or earlier if its output
	// fills the buffer of the mux.
	CommitOnOutput
	// CommitOnSuccess is for a command that only reads, and whose long output the person's process handles better.
	// It begins when it has succeeded. Output that fills the buffer makes it fail.
	CommitOnSuccess
	// CommitExplicitly is for a command that changes something. It tells the mux just before it does.
	CommitExplicitly
)
