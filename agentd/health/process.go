package health

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	checkTimeout = 30 * time.Second
	// maxOutput is how many bytes of output are kept. Nagios plugins say the important thing first.
	maxOutput = 4 << 10
)

// Outcome is how one run of a check has ended. The fields are those of wire.HealthCheck. The zero value says nothing, and
// leaves the check's result as it is.
type Outcome struct {
	State, Reason, Output string
}

// ExecuteFile is like Execute for a file in the directory of checks. It refuses a script with Windows line endings,
// because a shell takes the carriage return for a part of the last word, and the check could then pass by mistake.
func ExecuteFile(ctx context.Context, in shim.HealthCheckJob, path string, env []string) Outcome {
	if hasWindowsLineEndings(path) {
		return CannotStartOutcome(errors.New("its lines end with CRLF: save the script with Unix line endings"))
	}
	return Execute(ctx, in, path, "/", env)
}

// hasWindowsLineEndings looks at the first line of a text file.
func hasWindowsLineEndings(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	line, _ := bufio.NewReader(f).ReadSlice('\n') // at most one buffer
	return bytes.HasSuffix(line, []byte("\r\n")) && bytes.IndexByte(line, 0) < 0
}

// Execute runs the check at `path` in the directory `dir`, without input. It ends all processes of the check when the
// check has exited, or when the context ends.
func Execute(ctx context.Context, in shim.HealthCheckJob, path, dir string, env []string, args ...string) Outcome {
	var output headBuffer
	began := time.Now()
	exit, err := in.Run(ctx, &exec.Cmd{Args: append([]string{path}, args...), Dir: dir, Env: env, Stdout: &output, Stderr: &output})
	if err != nil {
		return CannotStartOutcome(err)
	}

	o := Outcome{State: wire.HealthUnknown, Output: strings.ToValidUTF8(string(output.kept), "?")}
	states := []string{wire.HealthOK, wire.HealthWarning, wire.HealthCritical, wire.HealthUnknown}
	switch {
	case ctx.Err() != nil:
		o.Reason = fmt.Sprintf("it timed out after %v", max(checkTimeout, time.Since(began).Round(checkTimeout)))
	case exit.Signal != "":
		o.Reason = "it was terminated by signal: " + unix.SignalNum("SIG"+exit.Signal).String()
	case exit.Code >= 0 && exit.Code < len(states):
		o.State = states[exit.Code]
	default:
		o.Reason = fmt.Sprintf("it exited with status %d", exit.Code)
	}

	return o
}

// CannotStartOutcome returns the outcome of a check that has not started.
func CannotStartOutcome(err error) Outcome {
	return Outcome{State: wire.HealthUnknown, Reason: "it cannot start: " + err.Error()}
}

// headBuffer keeps the first maxOutput bytes that it is given.
type headBuffer struct{ kept []byte }

func (h *headBuffer) Write(p []byte) (int, error) {
	h.kept = append(h.kept, p[:min(len(p), maxOutput-len(h.kept))]...)
	return len(p), nil
}
