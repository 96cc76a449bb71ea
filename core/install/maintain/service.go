package maintain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/text/printable"
)

const (
	// stepLockFile excludes other runs of the service step. The install lock cannot, because the step outlives an
	// installer that loses its connection.
	stepLockFile = "service.lock"
	// stepTimeout limits one run, including its waits for locks.
	stepTimeout = 30 * time.Minute
)

// ServiceStepMain runs the service step (see steps.ServiceVerb), prints a steps.ServiceOutcome, and returns the exit code.
// It appends its log to the writer that openLog returns for the data directory. Installers of other versions run it, so
// its arguments must stay compatible. The actions are:
//
//	apply VERSION   for an installer, which holds the install lock
//	undo-overwrite  for the same installer, if its update fails after apply has overwritten edits
//	restart         for an installer that returns to the version in --plugin-of
//	catch-up        for the agent, if the files may not be those of its version
//	watch           the main process of the recovery service
//	recover         undoes an interrupted change
func ServiceStepMain(args []string, version string, openLog func(data string) io.Writer, stdout, stderr io.Writer) int {
	var step steps.LocalServiceStep
	var req steps.ServiceRequest
	f := flag.NewFlagSet(steps.ServiceVerb, flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&step.Dirs.Data, "data", "", "absolute path of the agent's data `directory`")
	f.StringVar(&step.Dirs.Runtime, "runtime", "", "absolute path of the `directory` of the agent's sockets")
	f.StringVar(&req.SwitchToManager, "manager", "", "switch to the service manager with this `name`")
	f.StringVar(&req.VersionID, "plugin-of", "", "restart with the plugin of this `version`") // older programs reject it quietly
	f.BoolVar(&req.Unattended, "unattended", false, "change nothing without a recovery service")
	f.BoolVar(&req.OverwriteEdits, "overwrite", false, "replace edited files, and keep backups")
	f.BoolVar(&step.RetryFailed, "retry", false, "catch up even if an earlier attempt failed")
	if f.Parse(args) != nil || !filepath.IsAbs(step.Dirs.Data) || !filepath.IsAbs(step.Dirs.Runtime) {
		return fault.Usage
	}

	if f.Arg(0) == "watch" {
		return awaitStepThenRecover(step, stderr)
	}

	req.VersionID = cmp.Or(f.Arg(1), req.VersionID)
	// The step must finish even if its caller or the agent is stopped.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGPIPE, syscall.SIGINT, syscall.SIGTERM)
	dropFleetVariables()
	logTo := printable.NewWriter(openLog(step.Dirs.Data))
	log := hclog.New(&hclog.LoggerOptions{Name: "agentd.service", Output: logTo})
	step.Notef = func(format string, args ...any) { log.Warn(fmt.Sprintf(format, args...)) }

	step.LaunchVersionPlugin = func(ctx context.Context, id, name string) (osservice.ManagerPlugin, error) {
		plugins := osservice.PluginsIn(artifact.VersionDir(step.Dirs.Data, id), step.Dirs.Data, version, logTo)
		return osservice.LaunchFunc(plugins)(ctx, name)
	}
	defer os.Remove(osservice.PluginSocketDir(step.Dirs.Data))

	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()

	outcome, err := runServiceAction(ctx, step, f.Arg(0), req)
	switch {
	case err != nil:
		outcome.Error = err.Error()
		log.Error("cannot update the service files", "error", err)
	case outcome.OutdatedWarning != nil:
		log.Warn(outcome.OutdatedWarning.Detail)
	case outcome.Applied && f.Arg(0) != "restart":
		log.Info("restarted the agent with new service files")
	}

	json.NewEncoder(stdout).Encode(outcome) // fails only if the caller is gone
	return fault.OK
}

func runServiceAction(ctx context.Context, step steps.LocalServiceStep, action string, req steps.ServiceRequest) (steps.ServiceOutcome, error) {
	if action == "catch-up" {
		if pending, err := step.LockIfFilesPending(ctx); !pending {
			return steps.ServiceOutcome{}, err
		}
	}

	held, err := lockServiceStep(ctx, step.Dirs.Data)
	if err != nil {
		return steps.ServiceOutcome{}, err
	}
	defer held.Close()

	switch action {
	case "apply":
		return step.Apply(ctx, req)
	case "restart":
		return step.RestartService(ctx, req.VersionID)
	case "undo-overwrite":
		return steps.ServiceOutcome{}, step.RestoreEditedFiles(ctx)
	case "catch-up":
		return step.ApplyPendingFiles(ctx)
	case "recover":
		return steps.ServiceOutcome{}, step.UndoInterruptedChange(ctx)
	}

	return steps.ServiceOutcome{}, fault.Usagef("unknown action %q", action)
}

// lockServiceStep waits until no other process runs the step. Closing the file releases the lock.
func lockServiceStep(ctx context.Context, data string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(data, stepLockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for errors.Is(filelock.TryLock(f), filelock.ErrHeld) { // a file system without locks cannot exclude anything
		if !backoff.Sleep(ctx, 200*time.Millisecond) {
			f.Close()
			return nil, fmt.Errorf("another change to the service files is still in progress: %w", ctx.Err())
		}
	}
	return f, nil
}

// dropFleetVariables keeps the variables of an order's session from an agent that a service manager starts as our child.
func dropFleetVariables() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "FLEET_") || name == "NOTIFY_SOCKET" {
			os.Unsetenv(name)
		}
	}
}

// awaitStepThenRecover waits for the step to exit, and then starts the action "recover". A step that finishes stops this
// process first. The action runs in a process of its own, because it removes this service.
func awaitStepThenRecover(step steps.LocalServiceStep, stderr io.Writer) int {
	if socket := os.Getenv("NOTIFY_SOCKET"); socket != "" { // see sd_notify(3)
		if conn, err := net.Dial("unixgram", socket); err == nil {
			io.WriteString(conn, "READY=1")
			conn.Close()
		}
	}

	if err := os.WriteFile(filepath.Join(step.Dirs.Data, steps.RecoveryStartedFile), nil, 0o600); err != nil {
		fmt.Fprintln(stderr, err)
	}

	signal.Ignore(syscall.SIGHUP)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	held, err := lockServiceStep(ctx, step.Dirs.Data)
	if err != nil {
		return fault.OK
	}

	held.Close()
	cmd := exec.Command(os.Args[0], steps.ServiceVerb, "--data", step.Dirs.Data, "--runtime", step.Dirs.Runtime, "recover")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		fmt.Fprintln(stderr, err)
		return fault.Failure
	}

	<-ctx.Done()
	return fault.OK
}
