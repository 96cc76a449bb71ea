// Package startcommand finds the command with which agentd starts its own service. fleet records the command during
// an install, because a vendor's plugin is usually not on the machine when a user runs fleet start.
//
// The package must know nothing about any one service manager, and never runs a command.
package startcommand

import (
	"context"
	"io/fs"
	"slices"
	"sync"

	"fleet.example/fleet/plugins/sdk"
)

// Of returns the start command of a rendered service, or nil if there is none. That is Rendered.StartArgv. If a system
// service has no StartArgv, Of calls Start on a simulated machine. If Start runs exactly one command there, as root and
// without input, the result is that command, through sudo.
func Of(ctx context.Context, m sdk.ServiceManager, f sdk.Facts, s sdk.Spec, r sdk.Rendered) []string {
	if len(r.StartArgv) > 0 || s.Scope != sdk.ScopeSystem {
		return r.StartArgv
	}

	h := &simulatedHost{facts: f, latchPath: s.Latch}
	h.facts.Phase = sdk.PhaseChange
	if f.UID != 0 {
		h.facts.Privilege = sdk.PrivilegeSudo
	}

	err := m.Start(ctx, h, s)
	h.mu.Lock()
	defer h.mu.Unlock()

	isPlainRootCommand := h.lastCommand.AsRoot && len(h.lastCommand.Stdin) == 0 && len(h.lastCommand.Argv) > 0
	if err != nil || h.commandCount != 1 || !isPlainRootCommand {
		return nil
	}
	if f.UID == 0 {
		return h.lastCommand.Argv
	}

	return sdk.WithSudo(h.lastCommand.Argv...)
}

// simulatedHost is a machine on which every command succeeds without output, and every file but the latch exists.
type simulatedHost struct {
	facts     sdk.Facts
	latchPath string

	mu           sync.Mutex
	commandCount int // calls of Run
	lastCommand  sdk.Command
}

func (h *simulatedHost) Facts(context.Context) (sdk.Facts, error) { return h.facts, nil }

func (h *simulatedHost) Run(_ context.Context, c sdk.Command) (sdk.Result, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.commandCount++
	h.lastCommand = c
	h.lastCommand.Argv = slices.Clone(c.Argv)
	return sdk.Result{}, nil
}

func (h *simulatedHost) Stat(_ context.Context, path string) (sdk.FileInfo, error) {
	if path == h.latchPath {
		return sdk.FileInfo{}, fs.ErrNotExist
	}
	return sdk.FileInfo{Mode: 0o700}, nil
}

func (*simulatedHost) Statfs(context.Context, string) (sdk.FSStat, error) {
	return sdk.FSStat{}, sdk.ErrDenied
}

func (*simulatedHost) ReadFile(context.Context, string, int) ([]byte, bool, error) {
	return nil, false, sdk.ErrDenied
}

func (*simulatedHost) Progress(context.Context, string) {}
