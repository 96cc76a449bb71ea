package attach

import (
	"errors"
	"io"
	"io/fs"
	"sync/atomic"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/stdio"
)

// pipedInput is standard input that is not a terminal. After a read error, the session sees the end of its input, as
// with ssh. pipedInput remembers the error, so that fleet can report it when the command has finished.
type pipedInput struct {
	r       io.Reader
	readErr atomic.Pointer[fs.PathError]
}

func (in *pipedInput) Read(p []byte) (int, error) {
	n, err := in.r.Read(p)

	// Other errors come from the mux's client, which reports them itself.
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && !stdio.IsEndOfInput(err) {
		in.readErr.Store(pathErr)
	}

	return n, err
}

// withReadError adds a read error to the session's result. A command that failed keeps its exit code.
func (in *pipedInput) withReadError(agent *reach.Agent, result error) error {
	err := in.readErr.Load()
	if err == nil {
		return result
	}

	incomplete := fault.New(fault.Failure, fault.CodeFailure, "the command got only part of its input: %w", err)
	if result == nil {
		return incomplete
	}

	agent.MachineCall.Notef("fleet: %v", incomplete)
	return result
}
