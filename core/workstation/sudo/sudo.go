// Package sudo prompts for the user's sudo password, and decides which hosts may receive it.
//
// # Invariants
//
//   - A command prompts for each password once, only when sudo requires it, and keeps it only in memory.
//   - A host that receives the password could steal it. So the user must first approve that login and host key. Approvals
//     are stored only on this workstation, so a colleague cannot add one through the team's directory.
//   - A new password is tried on one host first. If that host rejects it, no other host gets it.
//   - If a host rejects a password that other hosts accept, the user gets one more attempt with a different password. This
//     workstation remembers which hosts share a password, so that later commands do not fail there again.
//
// This package must not know how connections are made.
package sudo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// approvedHostsFile, in the state directory, lists the hosts that the user has approved to receive the sudo password.
const approvedHostsFile = "sudo-hosts.json"

// Host is a recipient of the password.
type Host struct {
	Login string `json:"login"` // USER@HOST:PORT, as the SSH configuration resolves it
	// KeyFingerprint is the fingerprint of the host key. It is empty if the host is new and this command has not pinned its key
	// yet.
	KeyFingerprint string `json:"key"`
}

// Prompter prompts the user. Both methods return ErrCannotPrompt if prompting is impossible.
type Prompter interface {
	Confirm(ctx context.Context, question string) (bool, error)
	// Password returns nil if the user has cancelled, and an empty slice for an empty line.
	Password(ctx context.Context, prompt string) ([]byte, error)
}

// ErrCannotPrompt means that there is neither a terminal nor an askpass program.
var ErrCannotPrompt = errors.New("cannot prompt for input")

// PasswordKeeper has the passwords of one command. It is safe for concurrent use.
type PasswordKeeper struct {
	Prompter Prompter
	Dirs     localstate.Dirs
	// ApproveAllHosts approves all hosts without prompting, because the user did so on the command line. Set it before the
	// first use.
	ApproveAllHosts bool

	mu              sync.Mutex    // held during a question, and while an unproven password is tried
	approvalsByHost map[Host]bool // the user's answers during this command
	passwords       map[passwordGroup]*groupPassword
	// lastDifferingPassword is the password of the most recent host that rejected its group's password.
	// retryWithOtherPassword offers it as the default for the next such host.
	lastDifferingPassword []byte
	lastDifferingLogin    string
	promptErr             error // if set, prompting failed and is not tried again
}

// Request describes a host on which sudo is asking for the password.
type Request struct {
	Host Host
	// AllHosts returns every host that the command will use, so that the user can approve them all in one prompt.
	AllHosts func() []Host
	// TryPassword authenticates to sudo on the host with the password.
	TryPassword func(*wire.SudoPassword) error
}

type noPromptsKey struct{}

// WithoutPrompts returns a context in which the PasswordKeeper never prompts. It still uses a password that the user
// already entered.
func WithoutPrompts(ctx context.Context) context.Context {
	return context.WithValue(ctx, noPromptsKey{}, true)
}

// PromptsDisabled reports whether ctx comes from WithoutPrompts.
func PromptsDisabled(ctx context.Context) bool { return ctx.Value(noPromptsKey{}) != nil }

// Authenticate checks that the user approves of the host, obtains the password, and calls r.TryPassword with it.
func (k *PasswordKeeper) Authenticate(ctx context.Context, r Request) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return err
	}

	err := k.requireHostApproval(ctx, r)
	if err == nil {
		err = k.sendPassword(ctx, r)
	}
	if errors.Is(err, ErrCannotPrompt) {
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "sudo at %s needs your password, but fleet cannot prompt for it now", r.Host.Login).
			WithHint("commands such as exec prompt when they start, on a terminal or through SSH_ASKPASS")
	}

	return err
}

func (k *PasswordKeeper) requireHostApproval(ctx context.Context, r Request) error {
	state, err := k.Dirs.State()
	if err != nil {
		return err
	}

	file := filepath.Join(state, approvedHostsFile)
	var stored []Host
	if err := durable.ReadJSON(file, &stored); err != nil || slices.Contains(stored, r.Host) {
		return err
	}

	if yes, asked := k.approvalsByHost[Host{Login: r.Host.Login}]; asked {
		k.approvalsByHost[r.Host] = yes
	}

	if _, asked := k.approvalsByHost[r.Host]; !asked {
		if err := k.askToApproveHosts(ctx, r, stored); err != nil {
			return err
		}
	}

	if !k.approvalsByHost[r.Host] {
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "you have not approved sending your sudo password to %s", r.Host.Login).
			WithHint("run the command once in a terminal and answer yes")
	}

	return durable.UpdateJSON(ctx, file, &stored, func() error {
		for host, yes := range k.approvalsByHost {
			if yes && host.KeyFingerprint != "" && !slices.Contains(stored, host) {
				stored = append(stored, host)
			}
		}
		return nil
	})
}

// askToApproveHosts asks the user, in one prompt, to approve all of the command's hosts that are not approved yet.
func (k *PasswordKeeper) askToApproveHosts(ctx context.Context, r Request, stored []Host) (err error) {
	if PromptsDisabled(ctx) {
		return ErrCannotPrompt
	}
	if k.promptErr != nil {
		return k.promptErr
	}

	var hosts []Host
	var question strings.Builder
	question.WriteString("sudo needs your password, which would be sent to these hosts:\n")

	for _, host := range append(r.AllHosts(), r.Host) {
		isPinnedNow := host == Host{Login: r.Host.Login}
		if !isPinnedNow && !slices.Contains(stored, host) && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
			fmt.Fprintf(&question, "  %s\n", printable.Line(host.Login+"  "+cmp.Or(host.KeyFingerprint, "(with the host key that this command pins)")))
		}
	}

	yes := k.ApproveAllHosts
	if !yes {
		yes, err = k.Prompter.Confirm(ctx, question.String()+"Send it to them, now and in later commands (yes/no)? ")
	}
	if err != nil {
		k.promptErr = err
		return err
	}

	if k.approvalsByHost == nil {
		k.approvalsByHost = map[Host]bool{}
	}

	for _, host := range hosts {
		k.approvalsByHost[host] = yes
	}

	return nil
}
