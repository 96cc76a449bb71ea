package health

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	timeLimit = 30 * time.Second
	// killAfter is the time between SIGTERM and SIGKILL. sudo passes on only the former.
	killAfter = 2 * time.Second
	// maxOutput is how many bytes of output are kept. Nagios plugins say the important thing first.
	maxOutput = 4 << 10
)

// Outcome is how one run of a check has ended. The fields are those of wire.HealthCheck. The zero value says nothing, and
// leaves the check's result as it is.
type Outcome struct {
	State, Reason, Output string
}

// Execute runs the check at `path` in the directory `dir`, without input. It ends the check's process group when the
// check has exited, or when the context ends.
func Execute(ctx context.Context, path, dir string, env []string, args ...string) Outcome {
	var output head
	began := time.Now()
	argv := append([]string{path}, args...)
	cmd := command(ctx, dir, env, &output, argv...)
	err := cmd.Start()
	if errors.Is(err, syscall.ENOEXEC) { // a script without #!, which a shell would run too
		cmd = command(ctx, dir, env, &output, append([]string{"/bin/sh"}, argv...)...)
		err = cmd.Start()
	}
	if err != nil {
		return CannotStart(err)
	}
	cmd.Wait() // ProcessState says all that matters
	syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)

	o := Outcome{State: wire.HealthUnknown, Output: strings.ToValidUTF8(string(output.kept), "?")}
	states := []string{wire.HealthOK, wire.HealthWarning, wire.HealthCritical, wire.HealthUnknown}
	switch exit := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		o.Reason = fmt.Sprintf("it took longer than %v", max(timeLimit, time.Since(began).Round(timeLimit)))
	case exit >= 0 && exit < len(states):
		o.State = states[exit]
	default:
		o.Reason = "it ended with " + cmd.ProcessState.String()
	}
	return o
}

// CannotStart returns the outcome of a check that has not started.
func CannotStart(err error) Outcome {
	return Outcome{State: wire.HealthUnknown, Reason: "it cannot start: " + err.Error()}
}

func command(ctx context.Context, dir string, env []string, output *head, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = dir, env
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = killAfter
	return cmd
}

// head keeps the first maxOutput bytes that it is given.
type head struct{ kept []byte }

func (h *head) Write(p []byte) (int, error) {
	h.kept = append(h.kept, p[:min(len(p), maxOutput-len(h.kept))]...)
	return len(p), nil
}
