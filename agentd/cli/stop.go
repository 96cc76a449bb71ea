package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/filelock"
)

const (
	exitTimeout  = 15 * time.Second
	startTimeout = 15 * time.Second
	// startRetryDelay is how long `agentd start` waits before it repeats the service's start command. It repeats the
	// command only once, and only if no agent is running yet.
	startRetryDelay = time.Second
)

func stopCommand(version string) *command.Command {
	return &command.Command{Name: "stop", Summary: "stop the agent until `agentd start`", Flags: command.JSONFlags(false),
		Help: "The agent stays stopped after a reboot, login, install or update. Running sessions continue.",
		Run: withDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			return stopAgent(ctx, c, d, version)
		})}
}

// stopAgent creates the latch and then tells the running agent, which reports the stop
// to the plane and exits.
func stopAgent(ctx context.Context, c *command.Call, d agentpath.Dirs, version string) error {
	if _, err := os.Stat(d.Data); err != nil {
		return errNotInstalled(d)
	}
	if err := stopfile.StopLatch(d).Set(); err != nil {
		return err
	}

	acting, record := actorContextAndRecorder(ctx, c, d)
	record.AddAgentStartOrStop(acting, "stop")
	var s wire.AgentStatus
	err := newMintClient(d.Runtime).call(ctx, "POST", wire.PathStop, wire.StopRequest{Reason: wire.ReasonPerson}, &s)
	if err != nil && !errors.Is(err, errNotRunning) {
		return err
	}

	// An agent that has just started may not answer requests yet. It will still find the latch and exit, so
	// wait even if the request failed.
	rec, _ := installation.ReadServiceRecord(d.Data)
	staysIdle := rec != nil && rec.StayIdleWhenStopped
	willExit := !staysIdle && !stopfile.StopLatch(d).Temporary()
	if willExit && !awaitAgentExit(ctx, d.Data, exitTimeout) {
		return fault.New(fault.NotYet, "not_stopped", "the agent has not exited yet; once it exits, it will stay stopped")
	}

	return showStatus(ctx, c, d, version)
}

// awaitAgentExit waits until no agentd uses the data directory.
func awaitAgentExit(ctx context.Context, data string, limit time.Duration) bool {
	for deadline := time.Now().Add(limit); ; {
		if !isDataDirLocked(data) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(50 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			return false
		}
	}
}

// isDataDirLocked reports whether an agentd uses the data directory.
func isDataDirLocked(data string) bool {
	f, err := os.Open(filepath.Join(data, agentpath.LockFile))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(filelock.TryLockShared(f), filelock.ErrHeld)
}

type startOptions struct {
	unlessStopped      bool
	adoptFromOtherHost bool
}

func startCommand(version string) *command.Command {
	var opts startOptions
	return &command.Command{Name: "start", Summary: "start the agent",
		Flags: append(command.JSONFlags(false), command.Bool(&opts.unlessStopped, "unless-stopped", "do not start the agent if a user stopped it"),
			command.Bool(&opts.adoptFromOtherHost, "adopt", "if this host replaces another one with the same home directory, take over that host's installation")),
		Run: func(ctx context.Context, c *command.Call) error {
			in := withDirs
			if opts.adoptFromOtherHost {
				in = withExistingInstallation
			}
			return in(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
				return startAgent(ctx, c, d, opts, version)
			})(ctx, c)
		}}
}

// startAgent removes the latch, unless --unless-stopped is given, and starts the service
// if it is not running.
func startAgent(ctx context.Context, c *command.Call, d agentpath.Dirs, opts startOptions, version string) error {
	if _, err := os.Stat(d.Data); err != nil {
		return errNotInstalled(d)
	}

	err := requireOrAdoptHost(d.Data, opts.adoptFromOtherHost)
	if err != nil {
		return err
	}

	mint := newMintClient(d.Runtime)
	wasStopped := stopfile.StopLatch(d).IsSet()
	if opts.unlessStopped {
		if wasStopped {
			return errStopped()
		}
		err = mint.call(ctx, "GET", wire.PathStatus, nil, nil)
	} else {
		if err := stopfile.StopLatch(d).Clear(); err != nil {
			return err
		}
		err = mint.call(ctx, "POST", wire.PathStart, nil, nil)
	}
	if errors.Is(err, errNotRunning) {
		err := startService(ctx, d, wasStopped)
		if err != nil && wasStopped && !isDataDirLocked(d.Data) {
			// Without the latch, the agent would start at the next boot, although this command has failed.
			return cmp.Or(stopfile.StopLatch(d).Set(), err)
		}
		if err != nil {
			return err
		}
		if err := awaitAgentResponse(ctx, d, mint); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}

	if wasStopped {
		acting, record := actorContextAndRecorder(ctx, c, d)
		record.AddAgentStartOrStop(acting, "start")
	}

	return showStatus(ctx, c, d, version)
}

func errStopped() error {
	return fault.New(fault.Refused, "stopped", "the agent was stopped by a user").WithHint("run agentd start on the machine, or fleet start on a workstation")
}

// serviceRepairHint returns the hint for a service that does not start the agent.
func serviceRepairHint(d agentpath.Dirs) string {
	return cmp.Or(servicestate.Read(d.Data).OverwriteHint(os.ReadFile),
		"to repair the service, run a bundle from fleet artifact bundle on the machine, or run: fleet update MACHINE")
}

// serviceStartArgv returns the command that starts the service, or nil if it is unknown. If the service record has
// none, it asks the service manager's plugin. Only fleet's own plugins are on the machine.
func serviceStartArgv(ctx context.Context, d agentpath.Dirs) []string {
	rec, err := installation.ReadServiceRecord(d.Data)
	if err != nil {
		return nil
	}
	if len(rec.StartCommand) > 0 {
		return rec.StartCommand
	}

	dir, err := programDir()
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, filepath.Join(dir, artifact.Plugins), "maintain", "--data", d.Data, "--runtime", d.Runtime, "start-command")
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()

	var outcome struct {
		Start []string `json:"Start"`
	}
	if err != nil || json.Unmarshal(out, &outcome) != nil {
		return nil
	}

	return outcome.Start
}

// startService runs the service's start command.
func startService(ctx context.Context, d agentpath.Dirs, wasStopped bool) error {
	argv := serviceStartArgv(ctx, d)
	removeLatch := command.Quote("rm", "-f", filepath.Join(d.Data, agentpath.StopLatchFile))
	if len(argv) == 0 {
		return fault.New(fault.Failure, "no_service", "cannot start the agent: its service record contains no start command").
			WithHint("run %s on the machine; then start the agent with its service manager, or install the machine again", removeLatch)
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.WaitDelay = time.Second

	cmd.Env = os.Environ()
	if os.Getenv("XDG_RUNTIME_DIR") == "" { // systemctl --user needs it, and su and cron do not set it
		cmd.Env = append(cmd.Env, fmt.Sprintf("XDG_RUNTIME_DIR=/run/user/%d", os.Getuid()))
	}

	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		hint := serviceRepairHint(d)
		usesSudo := len(argv) > 2 && argv[0] == "sudo" && argv[1] == "-n"
		switch {
		case usesSudo && exec.CommandContext(ctx, "sudo", "-n", "true").Run() != nil && ctx.Err() == nil:
			hint = "run this on the machine: sudo " + removeLatch + " && sudo " + command.Quote(argv[2:]...)
		case wasStopped: // the latch returns, and an update does not start a stopped agent
			hint = "run " + removeLatch + " on the machine; then, " + hint
		}
		return fault.New(fault.Failure, "start_failed", "cannot start the service: %s: %w: %s", strings.Join(argv, " "), err, strings.TrimSpace(out.String())).
			WithHint("%s", hint)
	}

	return nil
}

// awaitAgentResponse waits until the started agent answers a request, because the exit code of the start
// command does not show whether the agent runs. It returns an error at once if a person stops the
// agent.
func awaitAgentResponse(ctx context.Context, d agentpath.Dirs, mint *agentClient) error {
	again := time.After(startRetryDelay)
	for deadline := time.Now().Add(startTimeout); ; {
		if stopfile.StopLatch(d).IsSet() {
			return errStopped()
		}

		err := mint.call(ctx, "GET", wire.PathStatus, nil, nil)
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || ctx.Err() != nil {
			return fault.New(fault.NotYet, "not_started", "the service was started, but agentd is not responding: %w", err).WithHint("%s", serviceRepairHint(d))
		}

		select {
		case <-ctx.Done():
		case <-again:
			// Right after a stop, the service manager can still consider the service running, and ignore the start.
			if !isDataDirLocked(d.Data) {
				if err := startService(ctx, d, false); err != nil {
					return err
				}
			}
		case <-time.After(50 * time.Millisecond):
		}
	}
}
