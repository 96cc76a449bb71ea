package conformance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// checkStartAndArgv checks for mistakes that would keep the plugin from starting a service on any machine. It does not
// change the test machine.
func checkStartAndArgv(s *suite, m sdk.ServiceManager, env ServiceEnv) {
	s.runCheck("start and restart act on the machine and report a failure", func(ctx context.Context) error {
		acts := func(name string, do func(context.Context, sdk.Host, sdk.Spec) error) error {
			h := &auditingHost{Host: unreachableHost{env.Facts}, phase: sdk.PhaseChange}
			err := do(ctx, h, env.Spec)
			h.mu.Lock()
			defer h.mu.Unlock()
			switch {
			case h.callCount == 0:
				return fmt.Errorf("%s does nothing on the machine (it made no Host calls, and returned: %v)", name, err)
			case err == nil:
				return fmt.Errorf("%s reports success although the machine is unreachable", name)
			}
			return nil
		}

		if err := acts("Start", m.Start); err != nil {
			return err
		}

		return acts("Restart", m.Restart)
	})

	s.runCheck("the service gets the agent's program and arguments", func(ctx context.Context) error {
		const program, argument = "conformanceprogram", "conformanceargument"
		spec := env.Spec
		spec.Argv = []string{path.Join(spec.DataDir, program), "run", argument}

		r, err := m.Render(ctx, env.Facts, spec)
		if err != nil {
			return err
		}

		h := &recordingHost{unreachableHost: unreachableHost{env.Facts}, latchPath: spec.Latch}
		h.facts.Phase = sdk.PhaseChange
		for _, f := range r.Files {
			h.recordedText.Write(f.Content)
		}

		// Some service managers receive the program on a command line instead of in a file. If the files lack the
		// program or its argument, call Reload, Enable and Start, and search the commands that they run too.
		for _, do := range []func(context.Context, sdk.Host, sdk.Spec) error{m.Reload, m.Enable, m.Start} {
			if !h.hasRecorded(program) || !h.hasRecorded(argument) {
				_ = do(ctx, h, spec)
			}
		}

		if !h.hasRecorded(program) || !h.hasRecorded(argument) {
			return errors.New("Spec.Argv not found in full in the rendered files or the Reload, Enable and Start commands")
		}

		return nil
	})
}

// recordingHost is a Host that only records commands. Each command succeeds without output, and every path
// except the latch exists.
type recordingHost struct {
	unreachableHost
	latchPath    string
	mu           sync.Mutex
	recordedText strings.Builder
}

func (h *recordingHost) Run(_ context.Context, c sdk.Command) (sdk.Result, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recordedText.Len() < 4*sdk.MaxRead {
		h.recordedText.WriteString(strings.Join(c.Argv, " ") + string(c.Stdin))
	}
	return sdk.Result{}, nil
}

func (h *recordingHost) Stat(_ context.Context, p string) (sdk.FileInfo, error) {
	if p == h.latchPath {
		return sdk.FileInfo{}, fs.ErrNotExist
	}
	return sdk.FileInfo{Mode: 0o700}, nil
}

func (h *recordingHost) hasRecorded(word string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Contains(h.recordedText.String(), word)
}

// explainNotRunning explains why a service is not running: it adds Start's error and a log excerpt to err. It works
// even if ctx has expired.
func explainNotRunning(ctx context.Context, m sdk.ServiceManager, h sdk.Host, spec sdk.Spec, err, started error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if started != nil {
		err = fmt.Errorf("%w; Start failed: %w", err, started)
	}
	if log, _ := m.Logs(ctx, h, spec, 5); len(log) > 0 {
		return fmt.Errorf("%w; the service's log ends with %q", err, log)
	}
	log, _, _ := h.ReadFile(ctx, spec.LogFile, 2<<10)
	return fmt.Errorf("%w; the service's log %s contains %q", err, spec.LogFile, log)
}
