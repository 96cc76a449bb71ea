package session

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// resumePoint says where to continue a command that the mux started but did not finish. It is zero for a new
// command.
type resumePoint struct {
	sessionID     string
	outputOffset  int64 // the output offset at which to continue
	pendingSignal syscall.Signal
	inputOffset   int64  // how many bytes of standard input were read
	unsentInput   []byte // the most recently read input, which may not have reached the session
}

// maxUnsent is the maximum length of resumePoint.unsentInput, in bytes.
const maxUnsent = 3 * frame.MaxInputWindow

// parseRejoin parses the value of --rejoin (see frontend.RejoinFlag).
func parseRejoin(value string) (resumePoint, error) {
	if value == "" {
		return resumePoint{}, nil
	}

	malformed := fault.Usagef("--%s takes SESSION@OFFSET:SIGNAL:INPUT:FILE", frontend.RejoinFlag)
	session, rest, _ := strings.Cut(value, "@")
	var numbers [4]int64
	for i, text := range strings.SplitN(rest, ":", len(numbers)) {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 0 {
			return resumePoint{}, malformed
		}
		numbers[i] = n
	}

	if !wire.IsSessionID(session) || numbers[1] > 127 {
		return resumePoint{}, malformed
	}

	point := resumePoint{sessionID: session, outputOffset: numbers[0], pendingSignal: syscall.Signal(numbers[1]), inputOffset: numbers[2]}
	var err error
	if descriptor := numbers[3]; descriptor > 0 {
		point.unsentInput, err = readUnsentInput(uintptr(descriptor), min(maxUnsent, point.inputOffset))
	}

	return point, err
}

// readUnsentInput reads and closes the inherited file that holds the unsent input.
func readUnsentInput(descriptor uintptr, limit int64) ([]byte, error) {
	f := os.NewFile(descriptor, "input")
	defer f.Close()
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() || st.Size() > limit {
		return nil, fault.Usagef("invalid --%s: the file descriptor does not contain the unsent input", frontend.RejoinFlag)
	}
	unsent := make([]byte, st.Size())
	if _, err := f.ReadAt(unsent, 0); err != nil {
		return nil, fmt.Errorf("cannot read the input that was not sent: %w", err)
	}
	return unsent, nil
}

// apply makes an attachment continue at this point. The signal handler of package attach must be installed already.
func (p resumePoint) apply(local *agentclient.Attachment) {
	local.OutputOffset = p.outputOffset
	local.InheritedInputBytes = p.inputOffset
	local.InheritedInputTail = p.unsentInput
	if p.pendingSignal != 0 {
		// This signal arrived before the mux died, and may not have reached the command. Raise it again, so
		// that this process's handler forwards it.
		syscall.Kill(os.Getpid(), p.pendingSignal)
	}
}
