package ssh

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/system/hostshell"
)

// runInCommandLine is like Run, but puts the first script of a connection into the command line of its shell. That saves a round
// trip, and the process that reads the script.
//
// Other accounts can see a command line, so the script must have no secret. It must be safe to repeat, have no input, and
// set Timeout and MaxStdout. Its body must follow the rules of shellCommand.
func (c *Conn) runInCommandLine(ctx context.Context, s hostshell.Script) (*hostshell.Result, error) {
	if !c.sessions.isEmpty() || slices.ContainsFunc(s.Args, needsQuotes) {
		return c.Run(ctx, s)
	}
	if err := c.checkHostKeyConfirmed(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	defer c.closeIfCancelHangs(ctx)()

	end := newRandomMarker()
	sh, err := c.openShellWithCommands(ctx, inlineScript(s, end))
	if err != nil && !c.sessions.isEmpty() { // another script has taken the server's only session
		return c.Run(ctx, s)
	}
	if err != nil {
		return nil, err
	}

	stop := context.AfterFunc(ctx, sh.close)
	defer stop()

	r, err := sh.readResult(end, s.MaxStdout)
	if err != nil {
		sh.close()
		return nil, c.scriptError(ctx, err, sh)
	}

	if stop() {
		c.keepIdleOrClose(sh)
	}

	return r, nil
}

// inlineScript returns a script as the first commands of a shell. shell.readResult reads its output up to the mark "end".
func inlineScript(s hostshell.Script, end string) string {
	return fmt.Sprintf(`(set -- %s; %s) </dev/null; printf "\n%s %%s\n" "$?"; printf "\n%[3]s\n" >&2; `, strings.Join(s.Args, " "), s.Body, end)
}

// needsQuotes reports whether any shell could take a word for something else.
func needsQuotes(word string) bool {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-@"
	return word == "" || strings.Trim(word, plain) != ""
}
