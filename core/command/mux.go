package command

// Mux says whether the mux, the process that shares a person's SSH connections, may run a command on behalf of the
// process that the person started. The zero value forbids it. If the mux declines a command, or the command fails
// before it has begun, the person's process runs it again by itself.
type Mux struct {
	Begins Begins
	// Only, if set, is called after the flags are bound. The mux declines the call if Only returns false.
	Only func(c *Call) bool
}

// Begins is the moment from which the mux is responsible for a command, and releases its output.
type Begins int

// Values of Begins.
const (
	NotInMux Begins = iota
	// BeginsWithOutput is for a command that only reads. It begins when it has succeeded, or earlier if its output
	// fills the buffer of the mux.
	BeginsWithOutput
	// BeginsOnSuccess is for a command that only reads, and whose long output the person's process handles better.
	// It begins when it has succeeded. Output that fills the buffer makes it fail.
	BeginsOnSuccess
	// BeginsItself is for a command that changes something. It tells the mux just before it does.
	BeginsItself
)
