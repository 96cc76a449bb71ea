// Command fleet-service-acme runs fleet's agent as a systemd user service in Acme's slice.
// It is a template for vendors: docs/guides/plugins.md says how to copy, build and test it.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

var description = sdk.Description{
	Name: "acme", Version: "1.0.0", Targets: []string{"linux"},
	Summary: "runs the agent as a systemd user service in acme.slice",
}

func main() { sdk.ServeService(description, manager{}) }

// manager has no state, because one process can serve many machines.
type manager struct{}

func runtimeDir(f sdk.Facts) string { return fmt.Sprintf("/run/user/%d", f.UID) }

// Detect runs no command. The plugin's description therefore needs no list of commands that may run before the host
// key is confirmed.
func (manager) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return sdk.Detection{}, err
	}

	_, err = h.Stat(ctx, runtimeDir(f)+"/systemd/private")
	if errors.Is(err, fs.ErrNotExist) {
		return sdk.Detection{Reason: "systemd runs no user manager for " + f.User}, nil
	}
	if err != nil {
		return sdk.Detection{}, err
	}

	return sdk.Detection{Score: 50, Reason: "systemd runs a user manager", Scopes: []sdk.Scope{sdk.ScopeUser},
		SparesSessions: true, LatchAware: true, Logs: true, Linger: true}, nil
}

func unit(s sdk.Spec) string { return "acme-" + s.Name + ".service" }

// plain matches words that need no quotes in a unit file.
var plain = regexp.MustCompile(`^[A-Za-z0-9/._@:=+-]+$`)

// Render only computes the unit file. fleet shows, compares and writes it.
// It refuses every spec that it cannot express exactly.
func (manager) Render(_ context.Context, f sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if s.Scope != sdk.ScopeUser {
		return sdk.Rendered{}, fmt.Errorf("%w: scope %q", sdk.ErrUnsupported, s.Scope)
	}

	for _, word := range append([]string{s.Name, s.Latch}, s.Argv...) {
		if !plain.MatchString(word) || strings.Contains(s.Name, "/") {
			return sdk.Rendered{}, fmt.Errorf("%w: %q cannot be in a unit file", sdk.ErrInvalid, word)
		}
	}

	text := fmt.Sprintf(`[Unit]
Description=fleet agent
ConditionPathExists=!%s
StartLimitIntervalSec=0

[Service]
Type=notify
Slice=acme.slice
ExecStartPre=-/bin/sh %s starting
ExecStart=%s
Restart=always
RestartSec=2
KillMode=process
OOMPolicy=continue
TasksMax=90%%
TimeoutStartSec=%d
TimeoutStopSec=%d

[Install]
WantedBy=default.target
`, s.Latch, s.GuardFile(), strings.Join(s.Argv, " "), int(s.StartTimeout/time.Second), int(s.StopTimeout/time.Second))

	local := func(verb string) []string { return []string{"systemctl", "--user", verb, unit(s)} }
	return sdk.Rendered{
		Unit: unit(s),
		Files: []sdk.File{{Path: path.Join(f.Home, ".config/systemd/user", unit(s)), Mode: 0o644,
			Owner: s.User, Content: []byte(text)}},
		StartArgv: local("start"), StopArgv: local("stop"), RestartArgv: local("restart"),
	}, nil
}

// systemctl runs systemctl for the account's user manager.
func systemctl(ctx context.Context, h sdk.Host, args ...string) (string, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return "", err
	}
	argv := append([]string{"env", "XDG_RUNTIME_DIR=" + runtimeDir(f), "systemctl", "--user"}, args...)
	return sdk.Output(ctx, h, sdk.Command{Argv: argv})
}

func (manager) Reload(ctx context.Context, h sdk.Host, _ sdk.Spec) error {
	_, err := systemctl(ctx, h, "daemon-reload")
	return err
}

func (manager) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	_, err := systemctl(ctx, h, "enable", unit(s))
	return err
}

func (manager) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	_, err := systemctl(ctx, h, "start", unit(s))
	return err
}

func (manager) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	_, err := systemctl(ctx, h, "restart", unit(s))
	return err
}

// Stop and Disable also succeed if the service does not exist.
func (m manager) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return m.unlessAbsent(ctx, h, s, "stop", unit(s))
}

func (m manager) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return m.unlessAbsent(ctx, h, s, "disable", "--now", unit(s))
}

func (m manager) unlessAbsent(ctx context.Context, h sdk.Host, s sdk.Spec, args ...string) error {
	st, err := m.Status(ctx, h, s)
	if err == nil && st.State != sdk.StateAbsent {
		_, err = systemctl(ctx, h, args...)
	}
	return err
}

var states = map[string]sdk.State{
	"active": sdk.StateRunning, "activating": sdk.StateStarting, "inactive": sdk.StateStopped,
	"deactivating": sdk.StateStopped, "failed": sdk.StateFailed,
}

// Status returns StateUnknown if it cannot tell.
func (manager) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	st := sdk.Status{State: sdk.StateUnknown}
	out, err := systemctl(ctx, h, "show", "--property=LoadState,ActiveState,MainPID,UnitFileState", unit(s))
	if err != nil {
		return st, err
	}

	p := map[string]string{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		p[key] = value
	}

	if state, ok := states[p["ActiveState"]]; ok {
		st.State = state
	}
	if p["LoadState"] == "not-found" {
		st.State = sdk.StateAbsent
	}

	st.PID, _ = strconv.Atoi(p["MainPID"]) // 0 means that there is no process
	st.AtBoot = p["UnitFileState"] == "enabled"
	return st, nil
}

func (manager) Logs(ctx context.Context, h sdk.Host, s sdk.Spec, lines int) ([]byte, error) {
	r, err := h.Run(ctx, sdk.Command{Limit: sdk.MaxRead,
		Argv: []string{"journalctl", "--no-pager", "--user-unit=" + unit(s), "--lines=" + strconv.Itoa(lines)}})
	if err == nil && r.Exit != 0 {
		err = errors.New(strings.TrimSpace(string(r.Stderr)))
	}
	return r.Stdout, err
}

// Linger reports whether the account's services keep running after it logs out. If enable is true, Linger first tries
// to turn that on.
func (manager) Linger(ctx context.Context, h sdk.Host, s sdk.Spec, enable bool) (sdk.Linger, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return sdk.Linger{}, err
	}

	if enable {
		// Ignore the exit code. The file that is checked below shows whether the command worked.
		if _, err := h.Run(ctx, sdk.Command{Argv: []string{"loginctl", "enable-linger", s.User},
			AsRoot: f.Privilege != sdk.PrivilegeNone}); err != nil {
			return sdk.Linger{}, err
		}
	}

	_, err = h.Stat(ctx, "/var/lib/systemd/linger/"+s.User)
	if errors.Is(err, fs.ErrNotExist) {
		return sdk.Linger{Remedy: "sudo loginctl enable-linger " + s.User}, nil
	}

	return sdk.Linger{Enabled: err == nil}, err
}
