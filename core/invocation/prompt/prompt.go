// Package prompt asks the user for a sudo password, at the terminal or through SSH_ASKPASS. It must not know which
// hosts get the password.
package prompt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/promptlock"
	"fleet.example/fleet/core/workstation/sudo"
)

const (
	askpassWithin = 5 * time.Minute
	maxAnswer     = 4 << 10 // bytes
)

// Prompter is a sudo.Person at the terminal, or behind the program in SSH_ASKPASS. SSH_ASKPASS_REQUIRE chooses as in ssh(1).
type Prompter struct {
	Call *command.Call
	// Screen is locked while a question is at the terminal.
	Screen sync.Locker
}

// Confirm implements sudo.Person. An askpass program must print yes, so one that only prints the password confirms nothing.
func (p Prompter) Confirm(ctx context.Context, question string) (bool, error) {
	answer, err := p.ask(ctx, question, true)
	word := strings.ToLower(strings.TrimSpace(string(answer)))
	return word == "yes" || word == "y", err
}

// Password implements sudo.Person.
func (p Prompter) Password(ctx context.Context, prompt string) ([]byte, error) {
	return p.ask(ctx, prompt, false)
}

func (p Prompter) ask(ctx context.Context, prompt string, echo bool) ([]byte, error) {
	c := p.Call
	program := c.Getenv("SSH_ASKPASS")
	require := c.Getenv("SSH_ASKPASS_REQUIRE")
	prefersProgram := program != "" && (require == "prefer" || require == "force")
	if !prefersProgram && !c.NoInput() {
		if tty, isFile := c.Stdin.(*os.File); isFile && c.Interactive() {
			return p.askTerminal(ctx, tty, c.Stderr.Raw(), prompt, echo)
		}
		if tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0); err == nil { // stdin is not the terminal, as when rsync runs fleet
			defer tty.Close()
			return p.askTerminal(ctx, tty, tty, prompt, echo)
		}
	}
	if program == "" || require == "never" {
		return nil, sudo.ErrNobody
	}
	return askProgram(ctx, program, prompt)
}

func (p Prompter) askTerminal(ctx context.Context, tty *os.File, screen io.Writer, prompt string, echo bool) ([]byte, error) {
	release, err := promptlock.Take(ctx, tty)
	if err != nil {
		return nil, err
	}
	defer release()
	p.Screen.Lock()
	defer p.Screen.Unlock()
	state, err := term.GetState(int(tty.Fd()))
	if err != nil {
		return nil, err
	}
	defer term.Restore(int(tty.Fd()), state) // after Ctrl-C, the terminal needs its echo back
	if err := setLineMode(int(tty.Fd()), echo); err != nil {
		return nil, err
	}
	var answer []byte
	done := make(chan error, 1)
	go func() { // this goroutine ends when the user has typed a line, or when the program ends
		var err error
		answer, err = readLine(tty)
		done <- err
	}()
	// End the prompt with a newline, because the progress counter of a command on many machines overwrites the last
	// line.
	fmt.Fprintf(screen, "\r\x1b[K%s\n", prompt)
	select {
	case err := <-done:
		if err == io.EOF {
			return nil, nil
		}
		return answer, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// setLineMode puts the terminal in line mode, and turns echo off unless "echo" is set. Call it before printing the
// prompt. term.ReadPassword would turn echo off only afterward, so a quickly pasted password could appear on screen.
func setLineMode(fd int, echo bool) error {
	mode, err := unix.IoctlGetTermios(fd, getTermios)
	if err != nil {
		return err
	}
	mode.Lflag |= unix.ICANON | unix.ISIG
	mode.Iflag |= unix.ICRNL
	if !echo {
		mode.Lflag &^= unix.ECHO
	}
	return unix.IoctlSetTermios(fd, setTermios, mode)
}

// readLine relies on a terminal returning one line for each read.
func readLine(tty *os.File) ([]byte, error) {
	line := make([]byte, maxAnswer)
	n, err := tty.Read(line)
	return bytes.TrimSuffix(line[:n], []byte{'\n'}), err
}

// askProgram returns the first line that an askpass program prints, or nothing if the user has cancelled.
func askProgram(ctx context.Context, program, prompt string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askpassWithin)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, prompt)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil { // the error would quote the variable, which may hold the password by mistake
		return nil, errors.New("cannot run the program in SSH_ASKPASS")
	}
	defer context.AfterFunc(ctx, func() { out.Close() })()
	text, _ := io.ReadAll(io.LimitReader(out, maxAnswer))
	out.Close()
	if cmd.Wait() != nil {
		return nil, ctx.Err()
	}
	line, _, _ := bytes.Cut(text, []byte{'\n'})
	return bytes.TrimSuffix(line, []byte{'\r'}), nil
}
