// Package sudo decides which hosts get a person's sudo password, and asks for it.
//
// # Invariants
//
//   - A command asks for each password once, only after sudo has asked for it, and keeps it only in memory.
//   - A host learns the password, so it gets it only if this person has confirmed its login and its host key for that. The
//     confirmations are in a file of this computer. Nothing that a colleague writes adds to them.
//   - Until a host has accepted the password, only one host tries it at a time. If that host refuses it, no other host gets it.
//   - A host that refuses a password which others accept gets one more attempt, with another password. This computer
//     remembers which hosts share a password, so later commands cause no refusal there.
//
// The package must not know how a connection is made.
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

// confirmedFile is in the state directory, and has a list of Host.
const confirmedFile = "sudo-hosts.json"

// Host is a recipient of the password.
type Host struct {
	Login string `json:"login"` // USER@HOST:PORT, as the SSH configuration resolves it
	// Key is the fingerprint of the host key. It is empty for a host whose key this command has yet to pin.
	Key string `json:"key"`
}

// Person answers questions. Both methods return ErrNobody if nobody can be asked.
type Person interface {
	Confirm(ctx context.Context, question string) (bool, error)
	// Password returns nil if the person has cancelled, and an empty slice for an empty line.
	Password(ctx context.Context, prompt string) ([]byte, error)
}

// ErrNobody means that there is neither a terminal nor an askpass program.
var ErrNobody = errors.New("cannot prompt for input")

// Keeper has the passwords of one command. It is safe for concurrent use.
type Keeper struct {
	Person Person
	Dirs   localstate.Dirs
	// ConfirmsAll is the answer to the question about hosts, if the command line gives it. Set it before the first use.
	ConfirmsAll bool

	mu        sync.Mutex    // held during a question, and while an unproven password is tried
	answers   map[Host]bool // of this command
	passwords map[group]*password
	// lastOther is the password of the last host that has needed another one.
	lastOther      []byte
	lastOtherLogin string
	failure        error // why the person is asked no more
}

// Request is one host's wish for the password.
type Request struct {
	Host Host
	// All returns the hosts of the whole command, so that one question covers them.
	All func() []Host
	// Try passes sudo with the password.
	Try func(*wire.SudoPassword) error
}

type quietKey struct{}

// Quietly returns a context in which the person is not asked. A password that the command has already is still used.
func Quietly(ctx context.Context) context.Context { return context.WithValue(ctx, quietKey{}, true) }

// IsQuiet reports whether ctx comes from Quietly.
func IsQuiet(ctx context.Context) bool { return ctx.Value(quietKey{}) != nil }

// Answer calls r.Try, if the host may get the password.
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
			WithHint("commands such as fleet exec prompt when they start, on a terminal or through SSH_ASKPASS")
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

// askAbout asks one question about all hosts of the command that are not confirmed.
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
