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

// confirmedFile, in the state directory, lists the hosts that the user has approved to receive the sudo password.
const confirmedFile = "sudo-hosts.json"

// Host is a recipient of the password.
type Host struct {
	Login string `json:"login"` // USER@HOST:PORT, as the SSH configuration resolves it
	// Key is the fingerprint of the host key. It is empty if the host is new and this command has not pinned its key
	// yet.
	Key string `json:"key"`
}

// Person prompts the user. Both methods return ErrNobody if prompting is impossible.
type Person interface {
	Confirm(ctx context.Context, question string) (bool, error)
	// Password returns nil if the user has cancelled, and an empty slice for an empty line.
	Password(ctx context.Context, prompt string) ([]byte, error)
}

// ErrNobody means that there is neither a terminal nor an askpass program.
var ErrNobody = errors.New("cannot prompt for input")

// Keeper has the passwords of one command. It is safe for concurrent use.
type Keeper struct {
	Person Person
	Dirs   localstate.Dirs
	// ConfirmsAll approves all hosts without prompting, because the user did so on the command line. Set it before the
	// first use.
	ConfirmsAll bool

	mu        sync.Mutex    // held during a question, and while an unproven password is tried
	answers   map[Host]bool // the user's answers during this command
	passwords map[group]*password
	// lastOther is the password of the most recent host that rejected its group's password. sendOther offers it as the
	// default for the next such host.
	lastOther      []byte
	lastOtherLogin string
	failure        error // if set, prompting failed and is not tried again
}

// Request describes a host on which sudo is asking for the password.
type Request struct {
	Host Host
	// All returns every host that the command will use, so that the user can approve them all in one prompt.
	All func() []Host
	// Try authenticates to sudo on the host with the password.
	Try func(*wire.SudoPassword) error
}

type quietKey struct{}

// Quietly returns a context in which the Keeper never prompts. It still uses a password that the user already entered.
func Quietly(ctx context.Context) context.Context { return context.WithValue(ctx, quietKey{}, true) }

// IsQuiet reports whether ctx comes from Quietly.
func IsQuiet(ctx context.Context) bool { return ctx.Value(quietKey{}) != nil }

// Answer checks that the user approves of the host, obtains the password, and calls r.Try with it.
func (k *Keeper) Answer(ctx context.Context, r Request) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return err
	}

	err := k.confirm(ctx, r)
	if err == nil {
		err = k.send(ctx, r)
	}
	if errors.Is(err, ErrNobody) {
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "sudo at %s needs your password, but fleet cannot prompt for it now", r.Host.Login).
			WithHint("commands such as exec prompt when they start, on a terminal or through SSH_ASKPASS")
	}

	return err
}

func (k *Keeper) confirm(ctx context.Context, r Request) error {
	state, err := k.Dirs.State()
	if err != nil {
		return err
	}

	file := filepath.Join(state, confirmedFile)
	var stored []Host
	if err := durable.ReadJSON(file, &stored); err != nil || slices.Contains(stored, r.Host) {
		return err
	}

	if yes, asked := k.answers[Host{Login: r.Host.Login}]; asked {
		k.answers[r.Host] = yes
	}

	if _, asked := k.answers[r.Host]; !asked {
		if err := k.askAbout(ctx, r, stored); err != nil {
			return err
		}
	}

	if !k.answers[r.Host] {
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "you have not approved sending your sudo password to %s", r.Host.Login).
			WithHint("run the command once in a terminal and answer yes")
	}

	return durable.UpdateJSON(ctx, file, &stored, func() error {
		for host, yes := range k.answers {
			if yes && host.Key != "" && !slices.Contains(stored, host) {
				stored = append(stored, host)
			}
		}
		return nil
	})
}

// askAbout asks the user, in one prompt, to approve all of the command's hosts that are not approved yet.
func (k *Keeper) askAbout(ctx context.Context, r Request, stored []Host) (err error) {
	if IsQuiet(ctx) {
		return ErrNobody
	}
	if k.failure != nil {
		return k.failure
	}

	var hosts []Host
	var question strings.Builder
	question.WriteString("sudo needs your password, which would be sent to these hosts:\n")

	for _, host := range append(r.All(), r.Host) {
		isPinnedNow := host == Host{Login: r.Host.Login}
		if !isPinnedNow && !slices.Contains(stored, host) && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
			fmt.Fprintf(&question, "  %s\n", printable.Line(host.Login+"  "+cmp.Or(host.Key, "(with the host key that this command pins)")))
		}
	}

	yes := k.ConfirmsAll
	if !yes {
		yes, err = k.Person.Confirm(ctx, question.String()+"Send it to them, now and in later commands (yes/no)? ")
	}
	if err != nil {
		k.failure = err
		return err
	}

	if k.answers == nil {
		k.answers = map[Host]bool{}
	}

	for _, host := range hosts {
		k.answers[host] = yes
	}

	return nil
}
