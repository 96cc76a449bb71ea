package osservice

import (
	"context"
	"io/fs"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

// reportingManager has only a name and a status.
type reportingManager struct {
	ManagerPlugin
	name   string
	status sdk.Status
}

func (m reportingManager) Description() sdk.Description { return sdk.Description{Name: m.name} }

func (m reportingManager) Status(context.Context, sdk.Host, sdk.Spec) (sdk.Status, error) {
	return m.status, nil
}

// oneFileHost remembers the last file that was written.
type oneFileHost struct {
	sdk.Host
	path string
	exit int // of every command
}

func (h *oneFileHost) Run(context.Context, sdk.Command) (sdk.Result, error) {
	return sdk.Result{Exit: h.exit}, nil
}

func (h *oneFileHost) write(_ context.Context, f sdk.File) (bool, error) {
	h.path = f.Path
	return true, nil
}

func (h *oneFileHost) Stat(_ context.Context, path string) (info sdk.FileInfo, _ error) {
	if path != h.path {
		return info, fs.ErrNotExist
	}
	return info, nil
}

func TestDisabledNeedsMoreThanAtBoot(t *testing.T) { // R29
	for name, c := range map[string]struct {
		manager                     string
		state                       sdk.State
		atBoot, wasAtBoot, unproven bool
		crontabExit                 int
		disabled, down              bool
	}{
		"disabled and stopped":  {manager: "systemd", state: sdk.StateStopped, disabled: true, down: true},
		"disabled and failed":   {manager: "openrc", state: sdk.StateFailed, disabled: true, down: true},
		"disabled but running":  {manager: "systemd", state: sdk.StateRunning, disabled: true},
		"disabled but crashing": {manager: "systemd", state: sdk.StateStarting, disabled: true},
		"only stopped":          {manager: "systemd", state: sdk.StateStopped, atBoot: true},
		"unit removed":          {manager: "systemd", state: sdk.StateAbsent},
		"manager unreachable":   {manager: "systemd", state: sdk.StateUnknown},
		"interrupted change":    {manager: "systemd", state: sdk.StateStopped, unproven: true},
		"no cron":               {manager: "plain", state: sdk.StateStopped},
		"crontab unreadable":    {manager: "plain", state: sdk.StateStopped, wasAtBoot: true, crontabExit: 1},
		"crontab line removed":  {manager: "plain", state: sdk.StateStopped, wasAtBoot: true, disabled: true, down: true},
	} {
		host := &oneFileHost{exit: c.crontabExit}
		s := &Service{Host: host, WriteFile: host.write, Spec: sdk.Spec{DataDir: "/data"}}
		s.Manager = reportingManager{name: c.manager, status: sdk.Status{AtBoot: c.wasAtBoot}}
		s.MarkBootSupported(t.Context())
		s.Manager = reportingManager{name: c.manager, status: sdk.Status{State: c.state, AtBoot: c.atBoot}}
		s.FilesState.FilesUnproven = c.unproven
		if disabled, down := s.DisabledStatus(t.Context()); disabled != c.disabled || down != c.down {
			t.Errorf("%s: got disabled %t and down %t", name, disabled, down)
		}
	}
}
