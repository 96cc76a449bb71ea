package cli

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

const (
	// sudoTimeout keeps an unanswered prompt from blocking the enrollment.
	sudoTimeout = 3 * time.Minute
	// probeTimeout limits the wait for the agent's probes.
	probeTimeout = 15 * time.Second
)

// enableLingerWithSudo enables lingering as root, which is the only way without polkit. It reports whether that worked.
func (e *enrollment) enableLingerWithSudo(ctx context.Context, mayPrompt bool) bool {
	ctx, cancel := context.WithTimeout(ctx, sudoTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "sudo", "loginctl", "enable-linger", strconv.Itoa(e.account.UID))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // sudo then restores the terminal
	cmd.WaitDelay = 5 * time.Second

	switch {
	case cmd.Err != nil:
		return false
	case mayPrompt:
		e.Notef("To keep the agent and its sessions running after you log out, fleet must enable lingering as root. Press Ctrl-C to skip that.")
		cmd.Stdin = os.Stdin
		cmd.Stderr = os.Stderr
	default:
		cmd.Args = slices.Insert(cmd.Args, 1, "-n")
	}

	return cmd.Run() == nil
}

// ensureLingering asks for the sudo password if lingering needs it. It returns the reason why the agent will still stop at
// the account's last logout, or nil.
func (e *enrollment) ensureLingering(ctx context.Context) *wire.Blocker {
	if e.logoutBlocker != nil {
		mayPrompt := e.Interactive() && !e.WantsJSON()
		if !mayPrompt || !e.enableLingerWithSudo(ctx, true) {
			return e.logoutBlocker
		}
	}

	if e.serviceScope == agentpath.ScopeSystem {
		return nil
	}

	// The probes find the causes that lingering does not fix. Running them also clears the agent's own blocker.
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	var st wire.AgentStatus
	newMintClient(e.dirs.Runtime).call(ctx, "POST", wire.PathProbe, nil, &st) // after a failure, fleet still shows the blocker
	// An account whose home is encrypted until a login only gets a warning.
	blocking := slices.DeleteFunc(st.Blockers, func(b wire.Blocker) bool { return b.Severity == wire.SeverityWarn })
	return cmp.Or(wire.FindBlocker(blocking, wire.CodeLingerDisabled), wire.FindBlocker(blocking, wire.CodeLoginBound))
}

// logoutError returns the error for a result of ensureLingering, which can be nil.
func logoutError(b *wire.Blocker) error {
	if b == nil {
		return nil
	}
	err := fault.New(fault.Refused, b.Code, "the agent is installed, but will not survive a logout: %s", b.Detail)
	if b.Remedy == "" {
		return err
	}
	return err.WithHint("To fix this, run: %s", fault.ExplainHostPlaceholder(b.Remedy))
}
