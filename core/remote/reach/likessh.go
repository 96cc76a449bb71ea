package reach

import (
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// LoginShellScript runs its first argument as sshd runs a command. Every agent sets $SHELL to the login shell.
const LoginShellScript = `exec "$SHELL" -c "$1"`

// SFTPScript runs the SFTP server from the directory where the system keeps it, or else the agent's. sshd_config is no help,
// because it often names internal-sftp.
const SFTPScript = `PATH=/usr/lib/openssh:/usr/libexec/openssh:/usr/libexec/ssh:/usr/lib/ssh:/usr/libexec:/usr/lib/misc:/usr/lib64/misc:$PATH
command -v sftp-server >/dev/null && exec sftp-server
own=${FLEET_AGENTD%/*}/fleet-plugins
"$own" ` + wire.SFTPSubcommand + ` </dev/null 2>/dev/null && exec "$own" ` + wire.SFTPSubcommand + `
echo "fleet: the machine has no sftp-server; update its agent, or install the package openssh-sftp-server" >&2
exit 127`

// ShellArgv returns the command of a session that runs a line as sshd does.
func ShellArgv(line string) []string { return []string{"/bin/sh", "-c", LoginShellScript, "sh", line} }

// SFTPArgv returns the command of a session that serves SFTP.
func SFTPArgv() []string { return []string{"/bin/sh", "-c", SFTPScript} }

// OpenExactly opens the agent of the machine with this full name or ID, if each user is its account.
func (via Reach) OpenExactly(ctx context.Context, c *factory.Call, word string, users []string) (*Agent, error) {
	machine, err := via.Find(ctx, c, word)
	if err != nil {
		return nil, err
	}
	return via.OpenFoundExactly(ctx, c, machine, word, users)
}

// OpenFoundExactly is like OpenExactly, for the machine that Find has returned for the word.
func (via Reach) OpenFoundExactly(ctx context.Context, c *factory.Call, machine lookup.Machine, word string, users []string) (*Agent, error) {
	if err := checkExactNameAndAccount(machine, word, users); err != nil {
		return nil, err
	}

	agent, err := via.OpenAgentFor(ctx, fanout.NewMachineCall(c, machine))
	if err != nil || machine.Link != nil || len(users) == 0 {
		return agent, err
	}

	id, err := agent.Identity(ctx) // at a relay, only the agent knows its account
	if err == nil {
		machine.Link = &localstate.Link{Account: id.OSAccount}
		err = checkExactNameAndAccount(machine, word, users)
	}
	if err != nil {
		agent.Close()
		return nil, err
	}
	return agent, nil
}

// ErrOtherAccount is the cause of the error for a user that is not the machine's account.
var ErrOtherAccount = errors.New("the machine runs as another account")

// checkExactNameAndAccount checks that the word is the machine's full name or ID, and that each user is its account.
func checkExactNameAndAccount(m lookup.Machine, word string, users []string) error {
	if word != m.Name && word != m.ID { // no prefix matching: if web1 is gone, rsync --delete must not run on web10 instead
		return fault.New(fault.NotFound, wire.CodeNotFound, "no machine has the exact name %q", word).WithHint("did you mean %s?", m.DisplayName())
	}
	for _, user := range users {
		if m.Link != nil && user != m.Link.Account {
			refusal := fault.Usagef("%s runs as the account %q, not %q", m.DisplayName(), m.Link.Account, user)
			refusal.Err = ErrOtherAccount
			return refusal.WithHint("omit the user; fleet treats each account as a separate machine")
		}
	}
	return nil
}

type attendingUserKey struct{}

// WithAttendingUser makes a command without a terminal choose its route as one with a terminal does.
func WithAttendingUser(ctx context.Context) context.Context {
	return context.WithValue(ctx, attendingUserKey{}, true)
}

// HasAttendingUser reports whether the context comes from WithAttendingUser.
func HasAttendingUser(ctx context.Context) bool { return ctx.Value(attendingUserKey{}) != nil }
