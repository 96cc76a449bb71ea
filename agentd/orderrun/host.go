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
	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// carrier runs an order on the real machine. It implements machine.
type carrier struct {
	Session
	plan          carrierPlan
	sessionConfig *shim.Config
	shimPath      string   // the path of agentd-shim
	env           []string // the environment of the steps
	clock         *clock.Watcher
}

// script is a step's script with its arguments. Without content, argv is a command.
type script struct {
	content []byte
	argv    []string
}

// scriptsByStep returns the order's steps by their names.
func (h *carrier) scriptsByStep() map[string]script {
	all := map[string]script{wire.PhaseScript: {h.sessionConfig.Script, h.sessionConfig.Argv}}
	var arguments []string
	if len(h.sessionConfig.Script) > 0 {
		arguments = h.sessionConfig.Argv[1:]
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

func (h *carrier) scriptPath(step string) string {
	return filepath.Join(h.Dir, shim.PhasesDir, step, shim.ScriptFileName(h.scriptsByStep()[step].argv[0]))
}

// cwd returns the working directory of the steps.
func (h *carrier) cwd() string {
	if h.plan.hasFiles() && h.plan.EnterFilesDir {
		return filepath.Join(h.Dir, shim.FilesDir)
	}
	return h.sessionConfig.Cwd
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
func (h *carrier) commandLine(step string) ([]string, *startError) {
	s := h.scriptsByStep()[step]
	if len(s.content) == 0 {
		return s.argv, nil
	}
	program, argv, err := shim.ScriptCommand(s.content, h.scriptPath(step), s.argv, h.sessionConfig.Cwd)
	if err != nil {
		return nil, &startError{err}
	}
	argv[0] = program
	return argv, nil
}

func (h *carrier) checkInterpreter(step string) error {
	if _, failure := h.commandLine(step); failure != nil {
		return failure
	}
	return nil
}

// timeLimit returns the order's time limit, or 0.
func (h *carrier) timeLimit() time.Duration {
	return time.Duration(h.sessionConfig.TimeoutS * float64(time.Second))
}

func (h *carrier) stageFilesAndScripts(ctx context.Context) error {
	for step, s := range h.scriptsByStep() {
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
		h.savePhaseState(phaseState{Phase: wire.PhaseDownload}) // only for the report
		if err := h.downloadAndUnpackFiles(ctx); err != nil {
			return fmt.Errorf("its files were not received: %w", err)
		}
	}

	if h.plan.Phases == nil {
		return nil
	}
	if err := h.stageHealthCheckFile(); err != nil {
		return fmt.Errorf("its health check cannot be stored: %w", err)
	}
	if err := shim.SyncTree(filepath.Join(h.Dir, shim.ScriptDir)); err != nil {
		return fmt.Errorf("its script cannot be stored: %w", err)
	}

	return nil
}

// savePhaseState also flushes the output so far, which says why the phase has changed.
func (h *carrier) savePhaseState(s phaseState) error {
	if h.plan.Phases != nil {
		shim.SyncSessionFiles(h.Dir)
	}
	text, _ := json.Marshal(s) // never fails: it has only numbers and strings
	return durable.WriteFile(filepath.Join(h.Dir, shim.PhaseFile), text, 0o600)
}

// loadPhaseState returns the saved state. If that is damaged, the script may have begun, and counts as cut off.
func (h *carrier) loadPhaseState() phaseState {
	var s phaseState
	text, err := durable.ReadPrivate(filepath.Join(h.Dir, shim.PhaseFile), 4<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist), h.plan.Phases == nil:
		return phaseState{Phase: wire.PhaseDownload}
	case err != nil, json.Unmarshal(text, &s) != nil, wire.PhaseRank(s.Phase) == 0:
		h.clearStepResult(wire.PhaseScript)
		return phaseState{Phase: wire.PhaseScript, PhaseStarts: 1}
	}
	return s
}

func (h *carrier) shimStep(name string) shim.Step {
	return shim.Step{SessionDir: h.Dir, Name: name, SessionCgroup: h.CgroupDir, Repeatable: name != wire.PhaseScript && name != wire.PhaseUndo}
}

func (h *carrier) runStep(ctx context.Context, name string, limit time.Duration) shim.Result {
	return h.runStepWithOutput(ctx, name, limit, os.Stdout, os.Stderr)
}

func (h *carrier) runStepQuietly(ctx context.Context, name string, limit time.Duration) shim.Result {
	var stdout, stderr tailBuffer
	r := h.runStepWithOutput(ctx, name, limit, &stdout, &stderr)
	if r.ExitCode != 0 {
		os.Stdout.Write(stdout.kept)
		os.Stderr.Write(stderr.kept)
	}
	return r
}

// stepCommand returns the Args, Dir and Env of a step.
func (h *carrier) stepCommand(step string) (*exec.Cmd, error) {
	switch {
	case step == stepCheck:
		return h.plan.Checks.OwnVersion.Command()
	case step == wire.PhaseUndoVerify && h.plan.Checks != nil:
		return h.plan.Checks.PreviousVersion.Command()
	case step == wire.PhaseUndoVerify:
		step = wire.PhaseVerify
	}

	argv, failure := h.commandLine(step)
	if failure != nil {
		return nil, failure.error
	}

	return &exec.Cmd{Args: argv, Dir: h.cwd(), Env: slices.Clone(h.env)}, nil
}

func (h *carrier) runStepWithOutput(ctx context.Context, name string, limit time.Duration, stdout, stderr io.Writer) shim.Result {
	var cmd *exec.Cmd
	err := lookUpStep(ctx, name, limit, func() (err error) {
		if cmd, err = h.stepCommand(name); err == nil {
			shim.AwaitFileSystems(cmd)
		}
		return err
	})
	if err != nil {
		h.printf("%v", err)
		if errors.Is(err, shim.ErrFileSystemUnresponsive) {
			return h.hungStartResult(ctx)
		}
		return shim.Result{ExitCode: (&startError{err}).exitCode(), StartFailed: true}
	}

	h.ensureTempDirs(cmd.Env)
	if name == wire.PhaseUndoVerify {
		cmd.Env = append(cmd.Env, undoneVariable)
	}

	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // a process that the step leaves running can keep the pipes of runStepQuietly open
	if name == wire.PhaseScript {
		cmd.Stdin = os.Stdin
	}

	step := h.shimStep(name)
	step.Timeout = limit
	step.FlushesOnSuccess = h.sessionConfig.FlushesOnSuccess && name == wire.PhaseScript
	return step.Run(ctx, h.shimPath, cmd)
}

// ensureTempDirs replaces the login's temporary directories in env if they are gone, as after a reboot. It leaves alone
// a directory that the order has chosen.
func (h *carrier) ensureTempDirs(env []string) {
	for i, kv := range env {
		if slices.Contains(h.plan.LoginTempDirs, wire.Exact(kv)) {
			env[i] = login.EnsureTempDir(kv)
		}
	}
}

func (h *carrier) reachDepot(ctx context.Context) error {
	if h.plan.DepotURL == "" {
		return nil
	}
	return h.ReachViaAgent(ctx, wire.ReachabilityRequest{DepotURL: h.plan.DepotURL, DepotPin: h.plan.DepotPin})
}

func (h *carrier) reboot(ctx context.Context, despiteInhibitors bool) error {
	return hostshutdown.Reboot(ctx, despiteInhibitors)
}

func (h *carrier) lastStepResult(step string) (shim.Result, bool) {
	return h.shimStep(step).ReadLastResult()
}
func (h *carrier) clearStepResult(step string) { h.shimStep(step).RemoveResult() }
func (h *carrier) reportAndReachPlane(ctx context.Context) error {
	return h.ReachViaAgent(ctx, wire.ReachabilityRequest{})
}
func (h *carrier) shutdownPending() bool       { return hostshutdown.IsPending(time.Now()) }
func (h *carrier) shutdownUnderway() bool      { return hostshutdown.IsUnderway(time.Now()) }
func (h *carrier) shutdownInhibitors() string  { return hostshutdown.DescribeInhibitors() }
func (h *carrier) isBooting() bool             { return hostshutdown.IsBooting() }
func (h *carrier) stopRequestCauses() []string { return shim.ReadStopCauses(h.Dir) }
func (h *carrier) sleptSinceLastCall() bool    { return h.clock.PollForSleep() }

func (h *carrier) printf(format string, args ...any) {
	io.WriteString(h.Stderr, "agentd: "+fmt.Sprintf(format, args...)+"\n")
}
