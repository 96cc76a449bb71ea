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
	plan   plan
	config *shim.Config
	shim   string   // the path of agentd-shim
	env    []string // the environment of the steps
	clock  *clock.Watch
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

// cannotStart is the error for a program that is missing or cannot be executed.
type cannotStart struct{ error }

// exit returns the exit code that a shell has for the error.
func (e *cannotStart) exit() int {
	if errors.Is(e.error, fs.ErrNotExist) || errors.Is(e.error, exec.ErrNotFound) {
		return 127
	}
	return 126
}

// command returns the command line of a step.
func (h *host) command(step string) ([]string, *cannotStart) {
	s := h.scripts()[step]
	if len(s.content) == 0 {
		return s.argv, nil
	}
	program, argv, err := shim.ScriptCommand(s.content, h.scriptPath(step), s.argv, h.config.Cwd)
	if err != nil {
		return nil, &cannotStart{err}
	}
	argv[0] = program
	return argv, nil
}

func (h *host) checkInterpreter(step string) error {
	if _, failure := h.command(step); failure != nil {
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
			if err := unlessHung(ctx, h.timeLimit(), func() error { return h.checkInterpreter(step) }); err != nil {
				return fmt.Errorf("cannot start a script: %w", err)
			}
		}
		path := h.scriptPath(step)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, s.content, 0o700)); err != nil {
			return fmt.Errorf("its script cannot be stored: %w", err)
		}
	}

	if h.plan.hasFiles() {
		h.save(state{Phase: wire.PhaseDownload}) // only for the report
		if err := h.bring(ctx); err != nil {
			return fmt.Errorf("its files were not received: %w", err)
		}
	}

	if h.plan.Phases == nil {
		return nil
	}
	if err := h.keepEntry(); err != nil {
		return fmt.Errorf("its health check cannot be stored: %w", err)
	}
	if err := shim.FlushTree(filepath.Join(h.Dir, shim.ScriptDir)); err != nil {
		return fmt.Errorf("its script cannot be stored: %w", err)
	}

	return nil
}

// save also flushes the output so far, which says why the phase has changed.
func (h *host) save(s state) error {
	if h.plan.Phases != nil {
		shim.FlushOutput(h.Dir)
	}
	text, _ := json.Marshal(s) // never fails: it has only numbers and strings
	return durable.WriteFile(filepath.Join(h.Dir, shim.PhaseFile), text, 0o600)
}

// load returns the saved state. If that is damaged, the script may have begun, and counts as cut off.
func (h *host) load() state {
	var s state
	text, err := durable.ReadPrivate(filepath.Join(h.Dir, shim.PhaseFile), 4<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist), h.plan.Phases == nil:
		return state{Phase: wire.PhaseDownload}
	case err != nil, json.Unmarshal(text, &s) != nil, wire.PhaseRank(s.Phase) == 0:
		h.forget(wire.PhaseScript)
		return state{Phase: wire.PhaseScript, Starts: 1}
	}
	return s
}

func (h *host) step(name string) shim.Step {
	return shim.Step{Dir: h.Dir, Name: name, Cgroup: h.Cgroup, Repeatable: name != wire.PhaseScript && name != wire.PhaseUndo}
}

func (h *host) run(ctx context.Context, name string, limit time.Duration) shim.Result {
	return h.runInto(ctx, name, limit, os.Stdout, os.Stderr)
}

func (h *host) runQuietly(ctx context.Context, name string, limit time.Duration) shim.Result {
	var stdout, stderr tail
	r := h.runInto(ctx, name, limit, &stdout, &stderr)
	if r.Exit != 0 {
		os.Stdout.Write(stdout.kept)
		os.Stderr.Write(stderr.kept)
	}
	return r
}

// process returns the Args, Dir and Env of a step.
func (h *host) process(step string) (*exec.Cmd, error) {
	switch {
	case step == stepCheck:
		return h.plan.Checks.Own.Command()
	case step == wire.PhaseUndoVerify && h.plan.Checks != nil:
		return h.plan.Checks.Previous.Command()
	case step == wire.PhaseUndoVerify:
		step = wire.PhaseVerify
	}

	argv, failure := h.command(step)
	if failure != nil {
		return nil, failure.error
	}

	return &exec.Cmd{Args: argv, Dir: h.cwd(), Env: slices.Clone(h.env)}, nil
}

func (h *host) runInto(ctx context.Context, name string, limit time.Duration, stdout, stderr io.Writer) shim.Result {
	began := time.Now()
	var cmd *exec.Cmd
	err := unlessHung(ctx, limit, func() (err error) {
		if cmd, err = h.process(name); err == nil {
			shim.AwaitFileSystems(cmd)
		}
		return err
	})
	if err != nil {
		h.say("%v", err)
		if errors.Is(err, shim.ErrNoResponse) {
			return h.cutOffBeforeStart(ctx)
		}
		return shim.Result{Exit: (&cannotStart{err}).exit(), Unstarted: true}
	}

	if name == wire.PhaseUndoVerify {
		cmd.Env = append(cmd.Env, undoneVariable)
	}

	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // a process that the step leaves running can keep the pipes of runQuietly open
	if name == wire.PhaseScript {
		cmd.Stdin = os.Stdin
	}

	step := h.step(name)
	if limit > 0 {
		step.Timeout = max(limit-time.Since(began), time.Millisecond)
	}
	return step.Run(ctx, h.shim, cmd)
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
func (h *host) forget(step string)                         { h.step(step).Forget() }
func (h *host) reach(ctx context.Context) error            { return h.Reach(ctx, wire.OrderReach{}) }
func (h *host) shutdownPending() bool                      { return hostshutdown.Pending(time.Now()) }
func (h *host) shutdownUnderway() bool                     { return hostshutdown.Underway(time.Now()) }
func (h *host) inhibitors() string                         { return hostshutdown.Inhibitors() }
func (h *host) booting() bool                              { return hostshutdown.Booting() }
func (h *host) stops() []string                            { return shim.ReadStops(h.Dir) }
func (h *host) slept() bool                                { return h.clock.Slept() }

func (h *host) say(format string, args ...any) {
	io.WriteString(h.Stderr, "agentd: "+fmt.Sprintf(format, args...)+"\n")
}
