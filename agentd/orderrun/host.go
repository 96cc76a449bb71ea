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
func (c *carrier) scriptsByStep() map[string]script {
	all := map[string]script{wire.PhaseScript: {c.sessionConfig.Script, c.sessionConfig.Argv}}
	var arguments []string
	if len(c.sessionConfig.Script) > 0 {
		arguments = c.sessionConfig.Argv[1:]
	}

	add := func(step string, s *wire.OrderScript) {
		if s != nil {
			all[step] = script{s.Content, append([]string{string(s.Name)}, arguments...)}
		}
	}

	if p := c.plan.Phases; p != nil {
		add(wire.PhaseVerify, p.Verify)
		add(wire.PhaseUndo, p.Undo)
	}

	return all
}

func (c *carrier) scriptPath(step string) string {
	return filepath.Join(c.Dir, shim.PhasesDir, step, shim.ScriptFileName(c.scriptsByStep()[step].argv[0]))
}

// cwd returns the working directory of the steps.
func (c *carrier) cwd() string {
	if c.plan.hasFiles() && c.plan.EnterFilesDir {
		return filepath.Join(c.Dir, shim.FilesDir)
	}
	return c.sessionConfig.Cwd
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
func (c *carrier) commandLine(step string) ([]string, *startError) {
	s := c.scriptsByStep()[step]
	if len(s.content) == 0 {
		return s.argv, nil
	}
	program, argv, err := shim.ScriptCommand(s.content, c.scriptPath(step), s.argv, c.sessionConfig.Cwd)
	if err != nil {
		return nil, &startError{err}
	}
	argv[0] = program
	return argv, nil
}

func (c *carrier) checkInterpreter(step string) error {
	if _, failure := c.commandLine(step); failure != nil {
		return failure
	}
	return nil
}

// timeLimit returns the order's time limit, or 0.
func (c *carrier) timeLimit() time.Duration {
	return time.Duration(c.sessionConfig.TimeoutS * float64(time.Second))
}

func (c *carrier) stageFilesAndScripts(ctx context.Context) error {
	for step, s := range c.scriptsByStep() {
		if len(s.content) == 0 {
			continue
		}
		// The change may install the interpreter of its verification. The undo must work without the change.
		if step != wire.PhaseVerify {
			if err := runUnlessHung(ctx, c.timeLimit(), func() error { return c.checkInterpreter(step) }); err != nil {
				return fmt.Errorf("cannot start a script: %w", err)
			}
		}
		path := c.scriptPath(step)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, s.content, 0o700)); err != nil {
			return fmt.Errorf("its script cannot be stored: %w", err)
		}
	}

	if c.plan.hasFiles() {
		c.savePhaseState(phaseState{Phase: wire.PhaseDownload}) // only for the report
		if err := c.downloadAndUnpackFiles(ctx); err != nil {
			return fmt.Errorf("its files were not received: %w", err)
		}
	}

	if c.plan.Phases == nil {
		return nil
	}
	if err := c.stageHealthCheckFile(); err != nil {
		return fmt.Errorf("its health check cannot be stored: %w", err)
	}
	if err := shim.SyncTree(filepath.Join(c.Dir, shim.ScriptDir)); err != nil {
		return fmt.Errorf("its script cannot be stored: %w", err)
	}

	return nil
}

// savePhaseState also flushes the output so far, which says why the phase has changed.
func (c *carrier) savePhaseState(s phaseState) error {
	if c.plan.Phases != nil {
		shim.SyncSessionFiles(c.Dir)
	}
	text, _ := json.Marshal(s) // never fails: it has only numbers and strings
	return durable.WriteFile(filepath.Join(c.Dir, shim.PhaseFile), text, 0o600)
}

// loadPhaseState returns the saved state. If that is damaged, the script may have begun, and counts as cut off.
func (c *carrier) loadPhaseState() phaseState {
	var s phaseState
	text, err := durable.ReadPrivate(filepath.Join(c.Dir, shim.PhaseFile), 4<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist), c.plan.Phases == nil:
		return phaseState{Phase: wire.PhaseDownload}
	case err != nil, json.Unmarshal(text, &s) != nil, wire.PhaseRank(s.Phase) == 0:
		c.clearStepResult(wire.PhaseScript)
		return phaseState{Phase: wire.PhaseScript, PhaseStarts: 1}
	}
	return s
}

func (c *carrier) shimStep(name string) shim.Step {
	return shim.Step{SessionDir: c.Dir, Name: name, SessionCgroup: c.CgroupDir, Repeatable: name != wire.PhaseScript && name != wire.PhaseUndo}
}

func (c *carrier) runStep(ctx context.Context, name string, limit time.Duration) shim.Result {
	return c.runStepWithOutput(ctx, name, limit, os.Stdout, os.Stderr)
}

func (c *carrier) runStepQuietly(ctx context.Context, name string, limit time.Duration) shim.Result {
	var stdout, stderr tailBuffer
	r := c.runStepWithOutput(ctx, name, limit, &stdout, &stderr)
	if r.ExitCode != 0 {
		os.Stdout.Write(stdout.kept)
		os.Stderr.Write(stderr.kept)
	}
	return r
}

// stepCommand returns the Args, Dir and Env of a step.
func (c *carrier) stepCommand(step string) (*exec.Cmd, error) {
	switch {
	case step == stepCheck:
		return c.plan.Checks.OwnVersion.Command()
	case step == wire.PhaseUndoVerify && c.plan.Checks != nil:
		return c.plan.Checks.PreviousVersion.Command()
	case step == wire.PhaseUndoVerify:
		step = wire.PhaseVerify
	}

	argv, failure := c.commandLine(step)
	if failure != nil {
		return nil, failure.error
	}

	return &exec.Cmd{Args: argv, Dir: c.cwd(), Env: slices.Clone(c.env)}, nil
}

func (c *carrier) runStepWithOutput(ctx context.Context, name string, limit time.Duration, stdout, stderr io.Writer) shim.Result {
	var cmd *exec.Cmd
	err := lookUpStep(ctx, name, limit, func() (err error) {
		if cmd, err = c.stepCommand(name); err == nil {
			shim.AwaitFileSystems(cmd)
		}
		return err
	})
	if err != nil {
		c.printf("%v", err)
		if errors.Is(err, shim.ErrFileSystemUnresponsive) {
			return c.hungStartResult(ctx)
		}
		return shim.Result{ExitCode: (&startError{err}).exitCode(), StartFailed: true}
	}

	c.ensureTempDirs(cmd.Env)
	if name == wire.PhaseUndoVerify {
		cmd.Env = append(cmd.Env, undoneVariable)
	}

	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // a process that the step leaves running can keep the pipes of runStepQuietly open
	if name == wire.PhaseScript {
		cmd.Stdin = os.Stdin
	}

	step := c.shimStep(name)
	step.Timeout = limit
	step.FlushesOnSuccess = c.sessionConfig.FlushesOnSuccess && name == wire.PhaseScript
	return step.Run(ctx, c.shimPath, cmd)
}

// ensureTempDirs replaces the login's temporary directories in env if they are gone, as after a reboot. It leaves alone
// a directory that the order has chosen.
func (c *carrier) ensureTempDirs(env []string) {
	for i, kv := range env {
		if slices.Contains(c.plan.LoginTempDirs, wire.Exact(kv)) {
			env[i] = login.EnsureTempDir(kv)
		}
	}
}

func (c *carrier) reachDepot(ctx context.Context) error {
	if c.plan.DepotURL == "" {
		return nil
	}
	return c.ReachViaAgent(ctx, wire.ReachabilityRequest{DepotURL: c.plan.DepotURL, DepotPin: c.plan.DepotPin})
}

func (c *carrier) reboot(ctx context.Context, despiteInhibitors bool) error {
	return hostshutdown.Reboot(ctx, despiteInhibitors)
}

func (c *carrier) lastStepResult(step string) (shim.Result, bool) {
	return c.shimStep(step).ReadLastResult()
}
func (c *carrier) clearStepResult(step string) { c.shimStep(step).RemoveResult() }
func (c *carrier) reportAndReachPlane(ctx context.Context) error {
	return c.ReachViaAgent(ctx, wire.ReachabilityRequest{})
}
func (c *carrier) shutdownPending() bool       { return hostshutdown.IsPending(time.Now()) }
func (c *carrier) shutdownUnderway() bool      { return hostshutdown.IsUnderway(time.Now()) }
func (c *carrier) shutdownInhibitors() string  { return hostshutdown.DescribeInhibitors() }
func (c *carrier) isBooting() bool             { return hostshutdown.IsBooting() }
func (c *carrier) stopRequestCauses() []string { return shim.ReadStopCauses(c.Dir) }
func (c *carrier) sleptSinceLastCall() bool    { return c.clock.PollForSleep() }

func (c *carrier) printf(format string, args ...any) {
	io.WriteString(c.Stderr, "agentd: "+fmt.Sprintf(format, args...)+"\n")
}
