// Package sdktest provides a fake machine for the unit tests of probes and service managers. It never runs a program or
// touches a real file.
package sdktest

import (
	"context"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Host is a fake sdk.Host. Set its fields before you pass it to a plugin. It is then safe for concurrent use.
type Host struct {
	Machine sdk.Facts  // the result of Facts
	Disk    sdk.FSStat // the result of Statfs
	// Files maps absolute paths to contents. The directories above each file exist too.
	Files map[string]string
	// Program answers Run. If it is nil, no program exists on the machine.
	Program func(sdk.Command) (sdk.Result, error)

	mu          sync.Mutex
	ranCommands []sdk.Command
}

// NewHost returns a Linux machine without files or programs. Its account, dana, can use sudo.
func NewHost() *Host {
	facts := sdk.Facts{OS: "linux", Arch: "amd64", UID: 1000, User: "dana", Home: "/home/dana", Privilege: sdk.PrivilegeSudo,
		Phase: sdk.PhaseChange, DataDir: "/var/lib/fleet-agent/dana"}
	return &Host{Machine: facts, Disk: sdk.FSStat{BytesTotal: 100 << 30, BytesFree: 50 << 30}, Files: map[string]string{}}
}

// Spec returns a spec like the one that fleet would use on this machine.
func (h *Host) Spec(scope sdk.Scope) sdk.Spec {
	data := h.Machine.DataDir
	runtime := "/run/fleet-agent/" + h.Machine.User
	return sdk.Spec{Name: "fleet-agent", Scope: scope, User: h.Machine.User,
		Argv:    []string{data + "/current/agentd", "run", "--data", data, "--runtime", runtime},
		DataDir: data, RuntimeDir: runtime, LogFile: data + "/log/service.log", Latch: data + "/latch",
		StartTimeout: 30 * time.Second, StopTimeout: 20 * time.Second}
}

// Ran returns the commands that were passed to Run, oldest first.
func (h *Host) Ran() []sdk.Command {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.ranCommands)
}

// Facts implements sdk.Host.
func (h *Host) Facts(ctx context.Context) (sdk.Facts, error) { return h.Machine, ctx.Err() }

// Statfs implements sdk.Host.
func (h *Host) Statfs(ctx context.Context, _ string) (sdk.FSStat, error) { return h.Disk, ctx.Err() }

// Progress implements sdk.Host, and does nothing.
func (*Host) Progress(context.Context, string) {}

// Run implements sdk.Host. Like a real machine, it denies a command as root if the account has no privilege.
func (h *Host) Run(ctx context.Context, c sdk.Command) (sdk.Result, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.ranCommands = append(h.ranCommands, c)
	switch {
	case ctx.Err() != nil:
		return sdk.Result{}, ctx.Err()
	case c.AsRoot && h.Machine.Privilege == sdk.PrivilegeNone:
		return sdk.Result{}, sdk.ErrDenied
	case h.Program == nil:
		return sdk.Result{}, fs.ErrNotExist
	}

	return h.Program(c)
}

// ReadFile implements sdk.Host.
func (h *Host) ReadFile(ctx context.Context, path string, limit int) ([]byte, bool, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	content, found := h.Files[path]
	if !found {
		return nil, false, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	limit = sdk.ClampRead(limit)
	return []byte(content[:min(len(content), limit)]), len(content) > limit, ctx.Err()
}

// Stat implements sdk.Host.
func (h *Host) Stat(ctx context.Context, path string) (sdk.FileInfo, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if content, found := h.Files[path]; found {
		return sdk.FileInfo{Mode: 0o644, Size: int64(len(content))}, ctx.Err()
	}
	for file := range h.Files {
		if strings.HasPrefix(file, strings.TrimSuffix(path, "/")+"/") {
			return sdk.FileInfo{Mode: fs.ModeDir | 0o755}, ctx.Err()
		}
	}
	return sdk.FileInfo{}, &fs.PathError{Op: "stat", Path: path, Err: fs.ErrNotExist}
}
