package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"unicode"

	"fleet.example/fleet/plugins/sdk"
)

// service is a small service manager. It works correctly, except for the selected fault.
type service struct{ fault string }

// Detect misbehaves if the fault is "rude": it runs a command that the plugin's description does not list.
func (s service) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	if s.fault == "rude" {
		if _, err := h.Run(ctx, sdk.Command{Argv: []string{"touch", "/tmp/was-here"}}); err != nil {
			return sdk.Detection{}, fmt.Errorf("cannot create a file: %w", err)
		}
	}
	return sdk.Detection{Score: 50, Reason: "a service manager for tests is available", Scopes: []sdk.Scope{sdk.ScopeUser}, LatchAware: true}, nil
}

// file returns the path of the service's file, which names its start script. Other files of the service add a suffix to it.
func file(s sdk.Spec) string { return path.Join(s.DataDir, "service", s.Name) }

// Render accepts any name and path if the fault is "rude". If it is "idle", Render forgets the arguments. If it is
// "transient", one file does not survive a reboot, and if it is "manual", the service does not start by itself.
func (s service) Render(_ context.Context, _ sdk.Facts, spec sdk.Spec) (sdk.Rendered, error) {
	odd := func(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar }
	if s.fault != "rude" && (spec.Name == "" || strings.ContainsAny(spec.Name, "/ \n") || strings.ContainsFunc(spec.DataDir, odd)) {
		return sdk.Rendered{}, sdk.ErrInvalid
	}
	if s.fault == "idle" {
		spec.Argv = spec.Argv[:1]
	}

	script, settings := "#!/bin/sh\nexec", file(spec)+".sh\n"
	for _, word := range spec.Argv {
		script += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	if s.fault == "manual" {
		settings += "autostart=false\n"
	}

	files := []sdk.File{
		{Path: file(spec), Mode: 0o600, Owner: spec.User, Content: []byte(settings)},
		{Path: file(spec) + ".sh", Mode: 0o700, Owner: spec.User, Content: []byte(script + "\n")},
	}
	if s.fault == "transient" {
		files = append(files, sdk.File{Path: "/dev/shm/" + spec.Name, Mode: 0o600, Owner: spec.User, Content: []byte(settings)})
	}

	return sdk.Rendered{Unit: spec.Name, Files: files}, nil
}

// Reload loads the service's file. If the fault is "stale", it ignores a change of that file. If it is "frozen", it also
// keeps the first start script.
func (s service) Reload(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	load := `head -n 1 "$1" >"$1.loaded"`
	switch s.fault {
	case "stale":
		load = `[ -e "$1.loaded" ] || ` + load
	case "frozen":
		load = `[ -e "$1.loaded" ] || { cp "$1.sh" "$1.first"; echo "$1.first" >"$1.loaded"; }`
	}
	_, err := s.run(ctx, h, spec, `[ -e "$1" ] || exec rm -f "$1.loaded"; `+load)
	return err
}

// Enable only pretends, because this service manager starts nothing at boot.
func (s service) Enable(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	_, err := s.run(ctx, h, spec, `touch "$1.enabled"`)
	return err
}

// run runs a script on the host. The script's arguments are the service's file and the latch.
func (service) run(ctx context.Context, h sdk.Host, s sdk.Spec, script string) (string, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"sh", "-c", script, "sh", file(s), s.Latch}})
	if err == nil && r.Exit != 0 {
		err = errors.New(string(r.Stderr))
	}
	return string(r.Stdout), err
}

// Start does nothing if the fault is "idle". If the fault is "fails", the service writes to its log and
// fails, and Start drops the output of the service manager.
func (s service) Start(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	switch s.fault {
	case "idle":
		return nil
	case "fails":
		_, err := h.Run(ctx, sdk.Command{Argv: []string{"sh", "-c", `echo no licence >"$0"; echo down: wants up`, spec.LogFile}})
		return err
	}
	_, err := s.run(ctx, h, spec, `[ ! -e "$2" ] && ! kill -0 "$(cat "$1.pid" 2>/dev/null)" 2>/dev/null || exit 0
sh "${1%/*}/../guard" starting 2>/dev/null
rm -f "$1.pid" "$1.exit"
setsid sh -c '"$(cat "$0.loaded")" & echo $! >"$0.pid"; wait $!; echo $? >"$0.exit"' "$1" </dev/null >/dev/null 2>&1 &
until [ -s "$1.pid" ]; do sleep 0.02; done`)
	return err
}

// Stop also disables the service if the fault is "forgetful".
func (s service) Stop(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	script := `p=$(cat "$1.pid" 2>/dev/null) || exit 0
kill "$p" 2>/dev/null; while kill -0 "$p" 2>/dev/null; do sleep 0.1; done; rm -f "$1.pid"`
	if s.fault == "forgetful" {
		script = `rm -f "$1.enabled"; ` + script
	}
	_, err := s.run(ctx, h, spec, script)
	return err
}

func (s service) Restart(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	return errors.Join(s.Stop(ctx, h, spec), s.Start(ctx, h, spec))
}

// Status stands in for a supervisor: it restarts a service that exited without Stop, unless the fault is "mortal". If
// it is "content", it does so only after a failure.
func (s service) Status(ctx context.Context, h sdk.Host, spec sdk.Spec) (sdk.Status, error) {
	if _, err := h.Stat(ctx, file(spec)); errors.Is(err, fs.ErrNotExist) {
		return sdk.Status{State: sdk.StateAbsent}, nil
	} else if err != nil {
		return sdk.Status{State: sdk.StateUnknown}, err
	}

	exit, _, _ := h.ReadFile(ctx, file(spec)+".exit", 0)
	isFailure := len(exit) > 0 && string(exit) != "0\n" && string(exit) != "143\n"
	restarts := s.fault != "mortal" && (s.fault != "content" || isFailure)
	if _, err := h.Stat(ctx, file(spec)+".pid"); err == nil && restarts {
		if err := s.Start(ctx, h, spec); err != nil {
			return sdk.Status{State: sdk.StateUnknown}, err
		}
	}

	out, err := s.run(ctx, h, spec, `p=$(cat "$1.pid" 2>/dev/null) && kill -0 "$p" 2>/dev/null && echo "$p"; true`)
	if err != nil {
		return sdk.Status{State: sdk.StateUnknown}, err
	}

	atBoot, _ := sdk.Exists(ctx, h, file(spec)+".enabled")
	if pid, err := strconv.Atoi(strings.TrimSpace(out)); err == nil {
		return sdk.Status{State: sdk.StateRunning, PID: pid, AtBoot: atBoot}, nil
	}
	if s.fault == "fails" {
		return sdk.Status{State: sdk.StateFailed}, nil
	}

	return sdk.Status{State: sdk.StateStopped, AtBoot: atBoot}, nil
}

func (service) Logs(context.Context, sdk.Host, sdk.Spec, int) ([]byte, error) {
	return nil, sdk.ErrUnsupported
}

func (service) Linger(context.Context, sdk.Host, sdk.Spec, bool) (sdk.Linger, error) {
	return sdk.Linger{Enabled: true}, nil
}

// Disable leaves the service running if the fault is "litter". If it is "hoard", Disable leaves a directory.
func (s service) Disable(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	if s.fault == "litter" {
		return nil
	}
	if s.fault == "hoard" {
		if _, err := s.run(ctx, h, spec, `mkdir -p "$HOME/${1##*/}.state"`); err != nil {
			return err
		}
	}
	_, err := s.run(ctx, h, spec, `rm -f "$1.enabled"`)
	return errors.Join(err, s.Stop(ctx, h, spec))
}
