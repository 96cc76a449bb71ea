package hostshell

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"
)

// Runner runs scripts on one host. ssh.Conn and Local implement it.
type Runner interface {
	Run(ctx context.Context, s Script) (*Result, error)
	RunReadOnly(ctx context.Context, s Script) (*Result, error)
}

// Local runs scripts on this computer, without SSH. A machine without SSH access updates itself
// with Local, and so uses the same scripts as every other machine.
type Local struct {
	Env []string // as in exec.Cmd
}

func (Local) isLocal() {}

// Run runs a script. A nonzero exit status is a result, not an error.
func (l Local) Run(ctx context.Context, s Script) (*Result, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(s.Timeout, DefaultTimeout))
	defer cancel()

	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", SignalTraps + s.Body, "sh"}, s.Args...)...)
	cmd.Env = l.Env
	cmd.Dir = "/" // an uninstall can remove the working directory of this process
	if cmd.Stdin = s.Stdin; s.Stdin == nil {
		cmd.Stdin = bytes.NewReader(s.InlineStdin)
	}

	stdout, stderr := &limitedBuffer{limit: int(cmp.Or(s.MaxStdout, DefaultMaxStdout))}, &limitedBuffer{limit: DefaultMaxStdout}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second

	err := cmd.Run()
	_, hasExited := errors.AsType[*exec.ExitError](err)
	hasResult := hasExited || errors.Is(err, exec.ErrWaitDelay)
	if err != nil && (ctx.Err() != nil || !hasResult) {
		return nil, fmt.Errorf("cannot run a script: %w", cmp.Or(ctx.Err(), err))
	}

	return &Result{Stdout: stdout.data, StdoutTruncated: stdout.truncated, ExitCode: cmd.ProcessState.ExitCode(),
		StderrTail: string(stderr.data[max(0, len(stderr.data)-MaxStderr):])}, nil
}

// RunReadOnly is the same as Run, because this computer has no host key to confirm.
func (l Local) RunReadOnly(ctx context.Context, s Script) (*Result, error) { return l.Run(ctx, s) }

// CollectFacts collects the facts about this computer.
func (l Local) CollectFacts(ctx context.Context, asks ...ExtraFact) (*Facts, error) {
	f, err := CollectFacts(ctx, l, asks)
	if err == nil {
		f.ClockOffset = 0
	}
	return f, err
}

// limitedBuffer is a writer that keeps up to "limit" bytes and drops the rest.
type limitedBuffer struct {
	limit     int
	data      []byte
	truncated bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), b.limit-len(b.data))
	b.data, b.truncated = append(b.data, p[:n]...), b.truncated || n < len(p)
	return len(p), nil
}
