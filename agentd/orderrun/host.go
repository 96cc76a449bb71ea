package orderrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// host is the real machine. It implements machine.
type host struct {
	Session
	plan     plan
	config   *shim.Config
	shimPath string   // the path of agentd-shim
	env      []string // the environment of the steps
	clock    *clock.Watcher
}

// script is a step's script with its arguments. Without content, argv is a command.
type script struct {
	content []byte
	argv    []string
}

// scripts returns the order's steps by their names.
func (h *host) scripts() map[string]script {
	all := map[string]script{wire.PhaseScript: {h.config.Script, h.config.Argv}}
	var arguments []string
	if len(h.config.Script) > 0 {
		arguments = h.config.Argv[1:]
	}

	add := func(step string, s *wire.OrderScript) {
		if s != nil {
			all[step] = script{s.Content, append([]string{string(s.Name)}, arguments...)}
		}
	}

	if p := h.plan.Phases; p != nil {
		add(wire.PhaseVerify, p.Verify)
		add(wire.PhaseUndo, p.Undo)
	}

	return all
}

func (h *host) scriptPath(step string) string {
	return filepath.Join(h.Dir, shim.PhasesDir, step, shim.ScriptName(h.scripts()[step].argv[0]))
}

// cwd returns the working directory of the steps.
func (h *host) cwd() string {
	if h.plan.hasFiles() && h.plan.Enter {
		return filepath.Join(h.Dir, shim.FilesDir)
	}
	return h.config.Cwd
}

// startError is the error for a program that is missing or cannot be executed.
type startError struct{ error }

// exitCode returns the exit code that a shell has for the error.
func (e *startError) exitCode() int {
	if errors.Is(e.error, fs.ErrNotExist) || errors.Is(e.error, exec.ErrNotFound) {
		return 127
	}
	return 126
}

// commandLine returns the command line of a step.
func (h *host) commandLine(step string) ([]string, *startError) {
	s := h.scripts()[step]
	if len(s.content) == 0 {
		return s.argv, nil
	}
	program, argv, err := shim.ScriptCommand(s.content, h.scriptPath(step), s.argv, h.config.Cwd)
	if err != nil {
		return nil, &startError{err}
	}
	argv[0] = program
	return argv, nil
}

func (h *host) checkInterpreter(step string) error {
	if _, failure := h.commandLine(step); failure != nil {
		return failure
	}
	return nil
}

// timeLimit returns the order's time limit, or 0.
func (h *host) timeLimit() time.Duration {
	return time.Duration(h.config.TimeoutS * float64(time.Second))
}

func (h *host) prepare(ctx context.Context) error {
	for step, s := range h.scripts() {
		if len(s.content) == 0 {
			continue
		}
		// The change may install the interpreter of its verification. The undo must work without the change.
		if step != wire.PhaseVerify {
			if err := runUnlessHung(ctx, h.timeLimit(), func() error { return h.checkInterpreter(step) }); err != nil {
				return fmt.Errorf("cannot start a script: %w", err)
			}
		}
		path := h.scriptPath(step)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, s.content, 0o700)); err != nil {
			return fmt.Errorf("its script cannot be stored: %w", err)
		}
	}

	if h.plan.hasFiles() {
		h.saveState(phaseState{Phase: wire.PhaseDownload}) // only for the report
		if err := h.prepareFiles(ctx); err != nil {
			return fmt.Errorf("its files were not received: %w", err)
		}
	}

	if h.plan.Phases == nil {
		return nil
	}
	if err := h.copyEntryForCheck(); err != nil {
		return fmt.Errorf("its health check cannot be stored: %w", err)
	}
	if err := shim.FlushTree(filepath.Join(h.Dir, shim.ScriptDir)); err != nil {
		return fmt.Errorf("its script cannot be stored: %w", err)
	}

	return nil
}

// saveState also flushes the output so far, which says why the phase has changed.
func (h *host) saveState(s phaseState) error {
	if h.plan.Phases != nil {
		shim.FlushOutput(h.Dir)
	}
	text, _ := json.Marshal(s) // never fails: it has only numbers and strings
	return durable.WriteFile(filepath.Join(h.Dir, shim.PhaseFile), text, 0o600)
}

// loadState returns the saved state. If that is damaged, the script may have begun, and counts as cut off.
func (h *host) loadState() phaseState {
	var s phaseState
	text, err := durable.ReadPrivate(filepath.Join(h.Dir, shim.PhaseFile), 4<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist), h.plan.Phases == nil:
		return phaseState{Phase: wire.PhaseDownload}
	case err != nil, json.Unmarshal(text, &s) != nil, wire.PhaseRank(s.Phase) == 0:
		h.clearResult(wire.PhaseScript)
		return phaseState{Phase: wire.PhaseScript, Starts: 1}
	}
	return s
}

func (h *host) step(name string) shim.Step {
	return shim.Step{Dir: h.Dir, Name: name, Cgroup: h.Cgroup, Repeatable: name != wire.PhaseScript && name != wire.PhaseUndo}
}

func (h *host) runStep(ctx context.Context, name string, limit time.Duration) shim.Result {
	return h.runWithOutput(ctx, name, limit, os.Stdout, os.Stderr)
}

func (h *host) runStepQuietly(ctx context.Context, name string, limit time.Duration) shim.Result {
	var stdout, stderr tailBuffer
	r := h.runWithOutput(ctx, name, limit, &stdout, &stderr)
	if r.Exit != 0 {
		os.Stdout.Write(stdout.kept)
		os.Stderr.Write(stderr.kept)
	}
	return r
}

// stepCommand returns the Args, Dir and Env of a step.
func (h *host) stepCommand(step string) (*exec.Cmd, error) {
	switch {
	case step == stepCheck:
		return h.plan.Checks.Own.Command()
	case step == wire.PhaseUndoVerify && h.plan.Checks != nil:
		return h.plan.Checks.Previous.Command()
	case step == wire.PhaseUndoVerify:
		step = wire.PhaseVerify
	}

	argv, failure := h.commandLine(step)
	if failure != nil {
		return nil, failure.error
	}

	return &exec.Cmd{Args: argv, Dir: h.cwd(), Env: slices.Clone(h.env)}, nil
}

func (h *host) runWithOutput(ctx context.Context, name string, limit time.Duration, stdout, stderr io.Writer) shim.Result {
	began := time.Now()
	var cmd *exec.Cmd
	err := runUnlessHung(ctx, limit, func() (err error) {
		if cmd, err = h.stepCommand(name); err == nil {
			shim.AwaitFileSystems(cmd)
		}
		return err
	})
	if err != nil {
		h.printf("%v", err)
		if errors.Is(err, shim.ErrNoResponse) {
			return h.cutOffBeforeStart(ctx)
		}
		return shim.Result{Exit: (&startError{err}).exitCode(), Unstarted: true}
	}

	if name == wire.PhaseUndoVerify {
		cmd.Env = append(cmd.Env, undoneVariable)
	}

	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // a process that the step leaves running can keep the pipes of runStepQuietly open
	if name == wire.PhaseScript {
		cmd.Stdin = os.Stdin
	}

	step := h.step(name)
	if limit > 0 {
		step.Timeout = max(limit-time.Since(began), time.Millisecond)
	}
	return step.Run(ctx, h.shimPath, cmd)
}

func (h *host) reachDepot(ctx context.Context) error {
	if h.plan.URL == "" {
		return nil
	}
	return h.Reach(ctx, wire.OrderReach{Depot: h.plan.URL, Pin: h.plan.Pin})
}

func (h *host) reboot(ctx context.Context, despiteInhibitors bool) error {
	return hostshutdown.Reboot(ctx, despiteInhibitors)
}

func (h *host) lastResult(step string) (shim.Result, bool) { return h.step(step).Result() }
func (h *host) clearResult(step string)                    { h.step(step).RemoveResult() }
func (h *host) reachPlane(ctx context.Context) error       { return h.Reach(ctx, wire.OrderReach{}) }
func (h *host) shutdownPending() bool                      { return hostshutdown.IsPending(time.Now()) }
func (h *host) shutdownUnderway() bool                     { return hostshutdown.IsUnderway(time.Now()) }
func (h *host) inhibitors() string                         { return hostshutdown.Inhibitors() }
func (h *host) isBooting() bool                            { return hostshutdown.IsBooting() }
func (h *host) stopCauses() []string                       { return shim.ReadStops(h.Dir) }
func (h *host) hasSlept() bool                             { return h.clock.HasSlept() }

func (h *host) printf(format string, args ...any) {
	io.WriteString(h.Stderr, "agentd: "+fmt.Sprintf(format, args...)+"\n")
}
