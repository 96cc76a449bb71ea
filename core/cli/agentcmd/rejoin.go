package agentcmd

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/wire"
)

// rejoined holds the state needed to resume a command that fleet-host started but did not finish. It is zero
// for a new command.
type rejoined struct {
	session string
	output  int64 // the output offset at which to continue
	signal  syscall.Signal
	input   int64  // how many bytes of standard input were read
	unsent  []byte // the most recently read input, which may not have reached the session
}

// maxUnsent is the maximum length of rejoined.unsent, in bytes.
const maxUnsent = 2 << 20

// rejoins parses the value of --rejoin (see quick.RejoinFlag).
func rejoins(s string) (r rejoined, err error) {
	if s == "" {
		return r, nil
	}
	session, rest, _ := strings.Cut(s, "@")
	var numbers [4]int64
	for i, text := range strings.SplitN(rest, ":", len(numbers)) {
		if numbers[i], err = strconv.ParseInt(text, 10, 64); err != nil || numbers[i] < 0 {
			return r, fault.Usagef("--%s takes SESSION@OFFSET:SIGNAL:INPUT:FILE", quick.RejoinFlag)
		}
	}
	if !wire.IsSessionID(session) || numbers[1] > 127 {
		return r, fault.Usagef("--%s takes SESSION@OFFSET:SIGNAL:INPUT:FILE", quick.RejoinFlag)
	}
	r = rejoined{session: session, output: numbers[0], signal: syscall.Signal(numbers[1]), input: numbers[2]}
	if numbers[3] > 0 {
		f := os.NewFile(uintptr(numbers[3]), "input")
		defer f.Close()
		st, err := f.Stat()
		if err != nil || !st.Mode().IsRegular() || st.Size() > min(maxUnsent, r.input) {
			return r, fault.Usagef("--%s names a file descriptor that does not hold the unsent input", quick.RejoinFlag)
		}
		r.unsent = make([]byte, st.Size())
		if _, err := f.ReadAt(r.unsent, 0); err != nil {
			return r, fmt.Errorf("cannot read the input that was not sent: %w", err)
		}
	}
	return r, nil
}
