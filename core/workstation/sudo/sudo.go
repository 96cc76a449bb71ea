// Package sudo decides which hosts get a person's sudo password, and asks for it.
//
// # Invariants
//
//   - A command asks for the password at most once, only after sudo -n has failed, and keeps it only in memory.
//   - A host learns the password, so it gets it only if this person has confirmed its login and its host key for that. The
//     confirmations are in a file of this computer. Nothing that a colleague writes adds to them.
//   - Until a host has accepted the password, only one host tries it at a time. If that host refuses it, no other host gets it.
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
	"fleet.example/fleet/core/workstation/operator"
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
	Password(ctx context.Context, prompt string) ([]byte, error)
}

// ErrNobody means that there is neither a terminal nor an askpass program.
var ErrNobody = errors.New("nobody can be asked")

// Keeper has the password of one command. It is safe for concurrent use.
type Keeper struct {
	Person Person
	Dirs   operator.Dirs
	// ConfirmsAll is the answer to the question about hosts, if the command line gives it. Set it before the first use.
	ConfirmsAll bool

	mu       sync.Mutex    // held during a question, and while an unproven password is tried
	answers  map[Host]bool // of this command
	password []byte
	proven   bool
	failure  error // why no further host gets a password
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
	unlock := sync.OnceFunc(k.mu.Unlock)
	defer unlock()
	err := k.prepare(ctx, r)
	if errors.Is(err, ErrNobody) {
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "sudo at %s needs your password, and fleet cannot ask for it now", r.Host.Login).
			WithHint("fleet exec and the like ask at their start, at a terminal or through SSH_ASKPASS")
	}
	if err != nil {
		return err
	}
	password := &wire.SudoPassword{Text: slices.Clone(k.password), HostKey: r.Host.Key}
	if k.proven {
		unlock()
		return r.Try(password)
	}
	err = r.Try(password)
	k.proven = err == nil
	if fault.CodeOf(err) == wire.CodeSudoWrongPassword {
		k.failure = fault.New(fault.Unreachable, wire.CodeSudoPassword, "your sudo password was not sent, because %s has refused it", r.Host.Login)
	}
	return err
}

// prepare gets the confirmation and the password.
func (k *Keeper) prepare(ctx context.Context, r Request) error {
	if err := cmp.Or(ctx.Err(), k.failure); err != nil {
		return err
	}
	if err := k.confirm(ctx, r); err != nil || k.password != nil {
		return err
	}
	if IsQuiet(ctx) {
		return ErrNobody
	}
	k.password, k.failure = k.Person.Password(ctx, "sudo password of "+printable.Line(r.Host.Login)+": ")
	if k.failure == nil && len(k.password) == 0 {
		k.failure = fault.New(fault.Unreachable, wire.CodeSudoPassword, "you have given no sudo password")
	}
	return k.failure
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
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "you have not confirmed that %s may learn your sudo password", r.Host.Login).
			WithHint("run the command at a terminal once, and answer yes")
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
	var hosts []Host
	var question strings.Builder
	question.WriteString("sudo needs your password. These hosts would learn it:\n")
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
