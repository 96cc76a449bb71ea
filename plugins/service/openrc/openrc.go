// Package openrc is the service manager plugin for OpenRC, which Alpine Linux and Gentoo use. It supports system scope.
//
// OpenRC's supervise-daemon runs the agent, and starts it again after every exit. It cannot check the latch, so the
// script that it runs waits while the latch exists.
// A stop signals only the agent's process, so sessions continue.
//
// The package uses only the SDK. It must know nothing about SSH or how the agent's directories are chosen.
package openrc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// The paths are absolute, because /sbin is not in the PATH of every account.
const (
	rcService  = "/sbin/rc-service"
	rcUpdate   = "/sbin/rc-update"
	supervisor = "/sbin/supervise-daemon"
	stateDir   = "/run/openrc"
	runlevel   = "default"
)

// Describe returns the plugin's description.
func Describe(version string) sdk.Description {
	return sdk.Description{
		Name: "openrc", Version: version, Targets: []string{"linux"},
		Summary:  "runs the agent as an OpenRC system service",
		Commands: [][]string{{rcService, "*", "status"}},
	}
}

// Manager implements sdk.ServiceManager. Its zero value is ready to use.
type Manager struct{}

// Detect returns the highest score if OpenRC has booted the machine and the account can act as root.
func (Manager) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return sdk.Detection{}, err
	}
	if f.Init == "systemd" {
		return sdk.Detection{Reason: "process 1 is systemd"}, nil
	}

	for _, path := range []string{stateDir + "/softlevel", supervisor} {
		found, err := sdk.Exists(ctx, h, path)
		if err != nil {
			return sdk.Detection{}, err
		}
		if !found {
			return sdk.Detection{Reason: "OpenRC does not supervise services here: " + path + " is missing"}, nil
		}
	}

	if f.Privilege == sdk.PrivilegeNone {
		return sdk.Detection{Reason: "OpenRC supports only system scope, which requires root or sudo"}, nil
	}

	return sdk.Detection{
		Score:          100,
		Reason:         "the machine was booted by OpenRC",
		Scopes:         []sdk.Scope{sdk.ScopeSystem},
		SparesSessions: true,
		LatchAware:     true,
	}, nil
}

// runAsRoot runs a command, and returns an error unless it succeeds.
func runAsRoot(ctx context.Context, h sdk.Host, argv ...string) error {
	r, err := h.Run(ctx, sdk.Command{Argv: argv, AsRoot: true})
	if err == nil && r.Exit != 0 {
		return fmt.Errorf("%s failed with exit code %d: %s", strings.Join(argv, " "), r.Exit, strings.TrimSpace(string(r.Stderr)))
	}
	return err
}

// Reload does nothing, because OpenRC notices a changed init script itself.
func (Manager) Reload(context.Context, sdk.Host, sdk.Spec) error { return nil }

// Enable adds the service to the default runlevel.
func (Manager) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return runAsRoot(ctx, h, rcUpdate, "add", serviceName(s), runlevel)
}

// Start starts the service. A failed service needs a restart, because OpenRC still considers it started.
func (m Manager) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	st, err := m.Status(ctx, h, s)
	if err != nil {
		return err
	}
	if st.State == sdk.StateFailed {
		return m.Restart(ctx, h, s)
	}
	return runAsRoot(ctx, h, rcService, serviceName(s), "start")
}

// Stop stops the supervisor and the agent.
func (Manager) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return runAsRoot(ctx, h, rcService, "--ifexists", serviceName(s), "stop")
}

// Restart stops and starts the service.
func (Manager) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return runAsRoot(ctx, h, rcService, serviceName(s), "restart")
}

// Disable stops the service and removes it from the runlevel.
func (m Manager) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if err := m.Stop(ctx, h, s); err != nil {
		return err
	}
	enabled, err := startsAtBoot(ctx, h, s)
	if err != nil || !enabled {
		return err
	}
	return runAsRoot(ctx, h, rcUpdate, "del", serviceName(s), runlevel)
}

func startsAtBoot(ctx context.Context, h sdk.Host, s sdk.Spec) (bool, error) {
	return sdk.Exists(ctx, h, "/etc/runlevels/"+runlevel+"/"+serviceName(s))
}

// stateByExitCode maps the exit codes of "rc-service NAME status" to states.
var stateByExitCode = map[int]sdk.State{
	0:  sdk.StateRunning,
	3:  sdk.StateStopped,
	8:  sdk.StateStarting,
	32: sdk.StateFailed, // crashed
	64: sdk.StateFailed, // the supervisor is gone
}

// Status asks OpenRC, and checks that the supervised process exists.
func (Manager) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	unknown := sdk.Status{State: sdk.StateUnknown}
	registered, err := sdk.Exists(ctx, h, initScriptPath(s))
	if err != nil {
		return unknown, err
	}
	if !registered {
		return sdk.Status{State: sdk.StateAbsent}, nil
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{rcService, serviceName(s), "status"}})
	if err != nil {
		return unknown, err
	}

	st := sdk.Status{State: sdk.StateUnknown, Detail: strings.Trim(string(r.Stdout)+string(r.Stderr), " *\n")}
	if state, known := stateByExitCode[r.Exit]; known {
		st.State = state
	}

	if st.AtBoot, err = startsAtBoot(ctx, h, s); err != nil {
		return unknown, err
	}
	if st.State != sdk.StateRunning {
		return st, nil
	}

	latched, err := sdk.Exists(ctx, h, s.Latch)
	if err != nil {
		return unknown, err
	}

	if latched { // only the waiting script runs
		st.State = sdk.StateStopped
		return st, nil
	}

	if st.PID, err = supervisedPID(ctx, h, s); err != nil {
		return unknown, err
	}
	if st.PID == 0 { // the supervisor waits before the next start
		st.State = sdk.StateStarting
	}

	return st, nil
}

// supervisedPID returns the ID of the process that the supervisor has started, or 0 if that process does not run.
func supervisedPID(ctx context.Context, h sdk.Host, s sdk.Spec) (int, error) {
	text, _, err := h.ReadFile(ctx, stateDir+"/options/"+serviceName(s)+"/child_pid", 32)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 0 { // the file is being written
		return 0, nil
	}

	alive, err := sdk.Exists(ctx, h, "/proc/"+strconv.Itoa(pid))
	if !alive {
		return 0, err
	}

	return pid, nil
}

// Logs is not supported, because OpenRC keeps no log. fleet reads Spec.LogFile instead.
func (Manager) Logs(context.Context, sdk.Host, sdk.Spec, int) ([]byte, error) {
	return nil, sdk.ErrUnsupported
}

// Linger reports true, because a system service does not depend on logins.
func (Manager) Linger(context.Context, sdk.Host, sdk.Spec, bool) (sdk.Linger, error) {
	return sdk.Linger{Enabled: true}, nil
}
