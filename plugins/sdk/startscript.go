package sdk

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
	"sync"
)

// StartScript returns a POSIX shell script that starts the agent in the foreground. It suits any service manager that
// runs a program and restarts it when it exits, such as runit, s6 or supervisord. Return the script from Render as a
// file with mode 0755, owned by root in ScopeSystem, and let the service manager run it as that owner.
//
// The script creates Spec.RuntimeDir, switches to Spec.User, waits while Spec.Latch exists, redirects output to
// Spec.LogFile, and runs the agent as its child, so that it can tell the guard how the agent ended. It passes on signals,
// exits with the agent's status, and takes the agent with it if it is killed. Root opens no file that the account can write.
//
// Set Detection.LatchAware, and have Status report StateStopped while the latch exists, because only the script is running
// then. StartScript returns the error of [Spec.Check] for an invalid spec.
func StartScript(f Facts, s Spec) ([]byte, error) {
	if err := s.Check(); err != nil {
		return nil, err
	}

	var b strings.Builder
	b.WriteString("#!/bin/sh\n# Written by fleet. If you edit this file, updates leave it alone.\ncd / || exit\n")
	if s.Scope == ScopeSystem && strings.HasPrefix(s.RuntimeDir, "/run/") { // the agent creates any other directory itself
		fmt.Fprintf(&b, makeRuntimeDir, shellQuote(path.Dir(s.RuntimeDir)), shellQuote(s.RuntimeDir), shellQuote(s.User))
	}

	fmt.Fprintf(&b, "export USER=%[1]s LOGNAME=%[1]s\n", shellQuote(s.User))
	if f.User == s.User && f.Home != "" {
		fmt.Fprintf(&b, "export HOME=%s\n", shellQuote(f.Home))
	}

	fmt.Fprintf(&b, "set -- %s\n", shellQuote(append([]string{s.Latch, s.LogFile, s.GuardFile()}, s.Argv...)...))
	b.WriteString(startAgent)
	if s.Scope == ScopeSystem && s.User != "root" {
		b.WriteString(switchAccount)
	} else {
		b.WriteString("eval \"$start\"\n")
	}

	return []byte(b.String()), nil
}

const makeRuntimeDir = "(umask 022 && mkdir -p %[1]s) && mkdir -p -m 700 %[2]s && chown -h %[3]s %[2]s || exit\n"

// startAgent defines the part that runs as the account. Its arguments are the latch, the log, the guard and Spec.Argv.
//
// Only a parent can tell SIGKILL from a crash. The script cannot report its own death, so it reports SIGKILL in advance. A
// second child holds the other end of a pipe, and kills the agent if the script dies first. The script replaces itself with
// the agent if it has no guard or no pipe, or if systemd runs it and expects a notification from the main process.
const startAgent = `start='
while [ -e "$1" ]; do sleep 2; done
log=$2 guard=$3
shift 3
if [ -f "$log" ] && [ "$(wc -c <"$log")" -gt 1048576 ]; then mv -f "$log" "$log.old"; fi
(umask 077 && true >>"$log") 2>/dev/null || log=/dev/null
exec </dev/null >>"$log" 2>&1
[ -f "$guard" ] || exec "$@"
/bin/sh "$guard" starting
[ -z "${NOTIFY_SOCKET-}" ] || ! grep -qsx systemd "/proc/$PPID/comm" || exec "$@"
pipe=$guard.pipe
rm -f "$pipe" && mkfifo -m 600 "$pipe" || exec "$@"
exec 8<>"$pipe" 9<"$pipe"
rm -f "$pipe"
/bin/sh "$guard" ended KILL
"$@" 8>&- 9<&- &
agent=$!
{ trap "" HUP TERM; read -r _ <&9 || kill -s KILL $agent; } 8>&- &
for signal in HUP INT QUIT ABRT TERM USR1 USR2; do trap "signalled=1; kill -s $signal $agent" $signal; done
while signalled=; wait $agent; status=$?; [ -n "$signalled" ] && [ $status -gt 128 ]; do last=$status; done
[ $status != 127 ] || status=${last-127}
echo >&8
/bin/sh "$guard" ended $status
exit $status'
`

// switchAccount must not fork, so that the service manager's signals reach the agent. The su of util-linux forks, but that
// package has setpriv. BusyBox's setpriv cannot change the account, but its su does not fork.
const switchAccount = `if setpriv --help 2>&1 | grep -q -e --init-groups; then
	exec setpriv --reuid "$(id -u "$USER")" --regid "$(id -g "$USER")" --init-groups /bin/sh -c "$start" sh "$@"
fi
exec su -s /bin/sh -c "$start" -- "$USER" sh "$@"
`

func shellQuote(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return strings.Join(quoted, " ")
}

var serviceNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,62}$`) })

// maxArgLen limits a path or an argument in a Spec, in bytes.
const maxArgLen = 4096

// Check returns an error that wraps ErrInvalid and names every field that is unsafe to put into a service file. Call it
// at the start of Render. A spec that passes has a plain Name and User, absolute paths, and only valid UTF-8 without
// control characters. Paths and arguments can still contain spaces, quotes and other punctuation, which Render must
// quote or reject.
func (s Spec) Check() error {
	var problems []error
	check := func(ok bool, field, value string) {
		if !ok {
			problems = append(problems, fmt.Errorf("%w %s: %q", ErrInvalid, field, value))
		}
	}

	checkPath := func(field, value string) { check(path.IsAbs(value) && isPrintable(value, maxArgLen), field, value) }
	check(serviceNamePattern().MatchString(s.Name), "Spec.Name", s.Name)
	check(serviceNamePattern().MatchString(s.User), "Spec.User", s.User)
	checkPath("Spec.DataDir", s.DataDir)
	checkPath("Spec.RuntimeDir", s.RuntimeDir)
	checkPath("Spec.LogFile", s.LogFile)
	checkPath("Spec.Latch", s.Latch)
	check(len(s.Argv) > 0 && path.IsAbs(s.Argv[0]), "Spec.Argv", strings.Join(s.Argv, " "))
	for _, word := range s.Argv {
		check(isPrintable(word, maxArgLen), "Spec.Argv", word)
	}

	return errors.Join(problems...)
}
