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

func file(s sdk.Spec) string { return path.Join(s.DataDir, "service", s.Name) }

// Render accepts any name and path if the fault is "rude". If it is "idle", Render forgets the arguments.
func (s service) Render(_ context.Context, _ sdk.Facts, spec sdk.Spec) (sdk.Rendered, error) {
	odd := func(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar }
	if s.fault != "rude" && (spec.Name == "" || strings.ContainsAny(spec.Name, "/ \n") || strings.ContainsFunc(spec.DataDir, odd)) {
		return sdk.Rendered{}, sdk.ErrInvalid
	}
	if s.fault == "idle" {
		spec.Argv = spec.Argv[:1]
	}
	return sdk.Rendered{Unit: spec.Name, Files: []sdk.File{
		{Path: file(spec), Mode: 0o600, Owner: spec.User, Content: []byte(strings.Join(spec.Argv, "\n"))},
	}}, nil
}

func (service) Reload(context.Context, sdk.Host, sdk.Spec) error { return nil }

func (service) Enable(context.Context, sdk.Host, sdk.Spec) error {
	return fmt.Errorf("%w: this service manager starts nothing at boot", sdk.ErrUnsupported)
}

// run runs a script on the host. The script's arguments are the service's file, the latch and the argv of the
// service.
func (service) run(ctx context.Context, h sdk.Host, s sdk.Spec, script string) (string, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: append([]string{"sh", "-c", script, "sh", file(s), s.Latch}, s.Argv...)})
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
	_, err := s.run(ctx, h, spec, `f=$1.pid; [ ! -e "$2" ] || exit 0; shift 2
kill -0 "$(cat "$f" 2>/dev/null)" 2>/dev/null || { sh "${f%/*}/../guard" starting 2>/dev/null; setsid "$@" </dev/null >/dev/null 2>&1 & echo $! >"$f"; }`)
	return err
}

func (s service) Stop(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	_, err := s.run(ctx, h, spec, `p=$(cat "$1.pid" 2>/dev/null) || exit 0
kill "$p" 2>/dev/null; while kill -0 "$p" 2>/dev/null; do sleep 0.1; done; rm -f "$1.pid"`)
	return err
}

func (s service) Restart(ctx context.Context, h sdk.Host, spec sdk.Spec) error {
	return errors.Join(s.Stop(ctx, h, spec), s.Start(ctx, h, spec))
}

// Status stands in for a supervisor: it restarts a service that exited without Stop, unless the fault is "mortal".
func (s service) Status(ctx context.Context, h sdk.Host, spec sdk.Spec) (sdk.Status, error) {
	if _, err := h.Stat(ctx, file(spec)); errors.Is(err, fs.ErrNotExist) {
		return sdk.Status{State: sdk.StateAbsent}, nil
	} else if err != nil {
		return sdk.Status{State: sdk.StateUnknown}, err
	}

	if _, err := h.Stat(ctx, file(spec)+".pid"); err == nil && s.fault != "mortal" {
		if err := s.Start(ctx, h, spec); err != nil {
			return sdk.Status{State: sdk.StateUnknown}, err
		}
	}

	out, err := s.run(ctx, h, spec, `p=$(cat "$1.pid" 2>/dev/null) && kill -0 "$p" 2>/dev/null && echo "$p"; true`)
	if err != nil {
		return sdk.Status{State: sdk.StateUnknown}, err
	}

	if pid, err := strconv.Atoi(strings.TrimSpace(out)); err == nil {
		return sdk.Status{State: sdk.StateRunning, PID: pid}, nil
	}
	if s.fault == "fails" {
		return sdk.Status{State: sdk.StateFailed}, nil
	}

	return sdk.Status{State: sdk.StateStopped}, nil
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
	return s.Stop(ctx, h, spec)
}
