package sshconfig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/creack/pty"

	"fleet.example/fleet/core/text/printable"
)

const (
	// terminalQueryTimeout replaces queryTimeout at a terminal, where the user can press Ctrl-C.
	terminalQueryTimeout = 15 * time.Minute
	// firstSSHHeadStart is how long other hosts wait to see whether the command's first ssh asks something.
	firstSSHHeadStart = 300 * time.Millisecond
	// minRunBeforeOutput is how long a program must run before its output matters. A quick test such as `nc -z` stays silent.
	minRunBeforeOutput = time.Second
	// pollInterval is how often fleet examines the output of a running ssh.
	pollInterval = 50 * time.Millisecond
)

// MatchExecTerminal lets the Match exec programs of one command talk to the user. It is safe for concurrent use.
//
// One ssh at a time runs at the user's terminal. Nothing tells in advance whether a program will ask, so the others run
// meanwhile, each at a hidden terminal. One that asks there is killed, and runs again when its turn comes. By then the
// first login has usually made the question unnecessary.
type MatchExecTerminal struct {
	output             io.Writer
	suspendOtherOutput func(context.Context) (release func(), err error)

	ttyLock         chan struct{} // full while an ssh has the terminal
	firstSSHStarted atomic.Bool
	mayBeAtPrompt   atomic.Bool   // see MayBeAtPrompt
	othersMayStart  chan struct{} // closed when the first ssh has ended, or has used its head start without asking
	letOthersStart  func()
}

// NewMatchExecTerminal returns the MatchExecTerminal of a command that runs in the foreground. hold keeps the command's
// other prompts and output off the screen.
func NewMatchExecTerminal(output io.Writer, hold func(context.Context) (release func(), err error)) *MatchExecTerminal {
	t := &MatchExecTerminal{output: output, suspendOtherOutput: hold, ttyLock: make(chan struct{}, 1), othersMayStart: make(chan struct{})}
	t.letOthersStart = sync.OnceFunc(func() { close(t.othersMayStart) })
	return t
}

// MayBeAtPrompt reports whether a program may be waiting at a prompt, so that the terminal's last line must not be
// erased. fleet cannot see what a program writes to /dev/tty. t can be nil.
func (t *MatchExecTerminal) MayBeAtPrompt() bool { return t != nil && t.mayBeAtPrompt.Load() }

// errWaitsForUser means that ssh was killed at a hidden terminal, because a program waited for the user.
var errWaitsForUser = errors.New("a Match exec program needs the terminal")

// runSSH is Resolver.runSSH for an ssh that may start programs.
func (t *MatchExecTerminal) runSSH(ctx context.Context, q sshInvocation) (out, errOut string, err error) {
	if t.firstSSHStarted.CompareAndSwap(false, true) {
		defer t.letOthersStart()
	} else {
		select {
		case <-t.othersMayStart:
		case <-ctx.Done():
			return "", "", ctx.Err()
		}
	}

	willAsk := false
	select {
	case t.ttyLock <- struct{}{}:
	default:
		out, errOut, err = q.run(ctx, terminalQueryTimeout, runOnHiddenPTY)
		if !errors.Is(err, errWaitsForUser) {
			return out, errOut, err
		}

		willAsk = true
		select {
		case t.ttyLock <- struct{}{}:
		case <-ctx.Done():
			return "", "", ctx.Err()
		}
	}
	defer func() { <-t.ttyLock }()

	return q.run(ctx, terminalQueryTimeout, func(cmd *exec.Cmd, stderr *limitedBuffer) error {
		return t.runOnUserTerminal(ctx, cmd, stderr, q.host, willAsk)
	})
}

// runOnUserTerminal runs ssh in fleet's process group, which can read the terminal and receives Ctrl-C.
func (t *MatchExecTerminal) runOnUserTerminal(ctx context.Context, cmd *exec.Cmd, stderr *limitedBuffer, host string, willAsk bool) error {
	release := func() {}
	defer func() { release() }()
	hold := sync.OnceFunc(func() {
		if held, err := t.suspendOtherOutput(ctx); err == nil { // otherwise the command is ending
			release = held
		}
	})
	if willAsk {
		hold()
	}

	shown := 0
	show := func() {
		if text := stripSSHDebugLog(stderr.String()); len(text) > shown {
			io.WriteString(t.output, text[shown:])
			shown = len(text)
		}
	}
	explainWait := sync.OnceFunc(func() {
		fmt.Fprintf(t.output, "fleet: still waiting for ssh -G %s, which runs your Match exec programs\n", printable.Line(host))
	})

	modes := newTermModeWatcher(ctx, t.output)
	defer t.mayBeAtPrompt.Store(false)
	err := runAndPoll(cmd, func(running time.Duration) {
		modes.recordModeChanges()
		t.mayBeAtPrompt.Store(running >= firstSSHHeadStart)
		asks := hasURLOrPrompt(stripSSHDebugLog(stderr.String()))
		if !asks && running >= firstSSHHeadStart {
			t.letOthersStart()
		}

		if asks && running >= firstSSHHeadStart {
			hold()
			show()
		}

		if running >= minRunBeforeOutput {
			show()
		}
		if running >= queryTimeout && shown == 0 {
			explainWait()
		}
	})

	if shown > 0 {
		show()
	}

	if wasKilled := cmd.ProcessState != nil && !cmd.ProcessState.Exited(); wasKilled {
		modes.restoreAndDiscardInput()
	}
	if err != nil && wasCanceledAsUnneeded(ctx) && t.mayBeAtPrompt.Load() { // the cursor may be behind a prompt
		fmt.Fprintf(t.output, "\nfleet: stopped Match exec for %s, because the result arrived without SSH\n", printable.Line(host))
	}

	return err
}

// runOnHiddenPTY runs ssh at a terminal that nobody sees, and kills it if a program waits for the user.
func runOnHiddenPTY(cmd *exec.Cmd, stderr *limitedBuffer) error {
	master, tty, err := pty.Open()
	if err != nil {
		return errWaitsForUser // wait for the real terminal
	}
	defer master.Close()
	defer tty.Close()

	// The terminal hangs up when ssh exits, which must not end a tunnel that a program left in the background.
	cmd.Args = append([]string{"sh", "-c", `trap "" HUP; exec "$@" </dev/null`, "sh", cmd.Path}, cmd.Args[1:]...)
	cmd.Path = "/bin/sh"
	cmd.Stdin = tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}

	screen := &limitedBuffer{bytesLeft: maxOutputBytes}
	go io.Copy(screen, master) // this goroutine ends when the terminal is closed

	killed := false
	err = runAndPoll(cmd, func(running time.Duration) {
		if seemsToWaitForUser(screen.String(), stripSSHDebugLog(stderr.String()), running) {
			killed = true
			killGroup(cmd)
		}
	})
	if killed {
		return errWaitsForUser
	}
	return err
}

// seemsToWaitForUser judges a program by what it wrote to its hidden terminal and to standard error. Killing a program that
// only reports progress could leave its locks behind, so all but a prompt at the terminal gets as long as in a script.
func seemsToWaitForUser(screen, stderr string, running time.Duration) bool {
	screen = strings.TrimRight(screen, " ")
	if strings.HasSuffix(screen, ":") || strings.HasSuffix(screen, "?") {
		return running >= minRunBeforeOutput
	}
	return running >= queryTimeout && (screen != "" || stderr != "")
}

// runAndPoll runs cmd, and calls poll regularly until it ends.
func runAndPoll(cmd *exec.Cmd, poll func(running time.Duration)) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	start := time.Now()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()

	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-ended:
			return err
		case <-tick.C:
			poll(time.Since(start))
		}
	}
}

// sshLogPattern matches ssh's own log. A line of it can follow a program's prompt directly.
var sshLogPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)(debug[123]: |^OpenSSH_|Pseudo-terminal will not be allocated).*\n?`)
})

// stripSSHDebugLog returns what Match exec programs wrote to ssh's standard error, along with ssh's warnings.
func stripSSHDebugLog(stderr string) string { return sshLogPattern().ReplaceAllString(stderr, "") }

// hasURLOrPrompt reports whether a program's output contains a URL, or ends with a prompt.
func hasURLOrPrompt(text string) bool {
	text = strings.TrimRight(text, " ")
	return strings.Contains(text, "://") || strings.TrimRight(text, ":?>]") != text
}
