package osservice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/plugins/sdk"
)

const (
	// maxQuotedBytes is how many bytes of a command's output or a log are quoted in an error.
	maxQuotedBytes = 2 << 10
	// logLines is how many lines of the service's log an error shows. systemd adds about seven after a script's own error.
	logLines = 12
	// managerLogLines is how many lines are read from a service manager's log, before its noise is removed.
	managerLogLines = 200
	// logTimeout is the timeout for reading the service's log.
	logTimeout = 10 * time.Second
)

// MakeLogDir creates the service's log directory. agentd cannot do this itself, because the service manager
// opens the log file before it starts agentd.
func MakeLogDir(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"mkdir", "-p", "-m", "700", path.Dir(s.LogFile)}})
	if err == nil && r.Exit != 0 {
		err = errors.New(outputTail(r.Stderr))
	}
	if err != nil {
		return fmt.Errorf("cannot create the service's log directory: %w", err)
	}
	return nil
}

// Start asks the service manager to start the service. Call AwaitRunning to learn whether it started. Start
// saves any error and output, so that FailureWithLog can report them.
func (s *Service) Start(ctx context.Context) { s.runCapturingOutput(ctx, s.Manager.Start) }

// Restart restarts the service. Unlike Start, it returns any error at once, because AwaitRunning could mistake
// the old process for a restarted one.
func (s *Service) Restart(ctx context.Context) error {
	return s.wrapManagerError(ctx, "cannot restart the agent", s.runCapturingOutput(ctx, s.Manager.Restart))
}

// wrapManagerError turns a service manager error into the result of FailureWithLog. Other errors, such as a lost connection
// or a crashed plugin, are returned unchanged.
func (s *Service) wrapManagerError(ctx context.Context, problem string, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, sdk.ErrUnreachable) || errors.As(err, new(*fault.Error)) {
		return err
	}
	if !strings.Contains(s.lastStartOutput, err.Error()) {
		problem += ": " + err.Error()
	}
	f := s.FailureWithLog(ctx, problem)
	f.Err = err
	return f
}

func (s *Service) runCapturingOutput(ctx context.Context, do func(context.Context, sdk.Host, sdk.Spec) error) error {
	h := &recordingHost{Host: s.Host}
	err := do(ctx, h, s.Spec)
	if s.lastStartOutput = ""; err != nil {
		s.lastStartOutput = "\nthe start failed: " + err.Error()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !strings.Contains(s.lastStartOutput, h.lastOutput) {
		s.lastStartOutput += "\nthe service manager printed: " + h.lastOutput
	}
	return err
}

// recordingHost is a Host that records the most recent non-empty command output, because a plugin's error may not
// include that text.
type recordingHost struct {
	sdk.Host
	mu         sync.Mutex
	lastOutput string
}

func (h *recordingHost) Run(ctx context.Context, c sdk.Command) (sdk.Result, error) {
	r, err := h.Host.Run(ctx, c)
	if text := strings.TrimSpace(outputTail(r.Stdout) + "\n" + outputTail(r.Stderr)); text != "" {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.lastOutput = text
	}
	return r, err
}

// FailureWithLog returns the error for a service that does not work. The error includes the output from the last
// start attempt, the log's location and the last log lines. It works even if ctx is already canceled.
func (s *Service) FailureWithLog(ctx context.Context, problem string) *fault.Error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logTimeout)
	defer cancel()

	r, _ := s.Host.Run(ctx, sdk.Command{Argv: []string{"tail", "-n", fmt.Sprint(logLines), s.Spec.LogFile}})
	log := outputTail(r.Stdout)
	excerpts := ""
	if log != "" {
		excerpts = fmt.Sprintf("\nthe service's log (%s on the machine) ends with:\n%s", s.Spec.LogFile, log)
	}

	// A start script's error is in one log or the other, depending on whether it had redirected its output yet.
	all, err := s.Manager.Logs(ctx, s.Host, s.Spec, managerLogLines)
	if own := logExcerpt(all); err == nil && own != "" && own != log {
		excerpts += fmt.Sprintf("\nthe service's log (kept by %s for %s) ends with:\n%s", s.Manager.Description().Name, s.Spec.Name, own)
	}
	if excerpts == "" {
		excerpts = fmt.Sprintf("\nthe service's log (%s on the machine) is empty or cannot be read", s.Spec.LogFile)
	}

	return fault.New(fault.Failure, "service_failed", "%s%s%s", problem, s.lastStartOutput, excerpts)
}

// logExcerpt returns the end of a service manager's log. It omits what systemd logs about each process of a session that
// outlives the agent, because those lines would displace the cause of a failure.
func logExcerpt(log []byte) string {
	lines := slices.DeleteFunc(slices.Collect(bytes.Lines(log)), func(line []byte) bool {
		return bytes.Contains(line, []byte("remains running after unit stopped")) ||
			bytes.Contains(line, []byte("Found left-over process")) ||
			bytes.Contains(line, []byte("This usually indicates unclean termination"))
	})
	return outputTail(bytes.Join(lines[max(0, len(lines)-logLines):], nil))
}

func outputTail(b []byte) string { return strings.TrimSpace(string(b[max(0, len(b)-maxQuotedBytes):])) }
