package askpass

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/term"
)

// socketEnvVar tells the askpass program where to send its question.
const socketEnvVar = "SSH_ASKPASS_FLEET_SOCKET"

// dialogEnvVar names the user's own askpass program, if there is one.
const dialogEnvVar = "SSH_ASKPASS_FLEET_DIALOG"

// askpassPathMarker precedes the file name in SSH_ASKPASS. ssh passes no arguments but the prompt, and a proxy command may
// run fleet itself, so only the spelling of the program's path tells the two uses apart. Unlike a link, it cannot be
// deleted while an ssh still needs it.
const askpassPathMarker = "/./"

// desktopDialogs lists where the builds of ssh look for a dialog if SSH_ASKPASS is not set.
var desktopDialogs = []string{
	"/usr/bin/ssh-askpass", "/usr/libexec/openssh/ssh-askpass", "/usr/lib/ssh/ssh-askpass", "/usr/libexec/ssh/ssh-askpass",
	"/usr/libexec/ssh-askpass", "/usr/lib64/misc/ssh-askpass", "/usr/X11R6/bin/ssh-askpass",
}

// ProxyEnviron returns a proxy command's environment, in which ssh sends its questions through program, which calls Main,
// to the socket. The user's own askpass program or desktop dialog is tried first. Set needsDisplay for an ssh that
// does not know SSH_ASKPASS_REQUIRE.
func ProxyEnviron(environ []string, program, socket string, needsDisplay bool) []string {
	env := map[string]string{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	set := func(name, value string) {
		environ = slices.DeleteFunc(slices.Clone(environ), func(e string) bool { return strings.HasPrefix(e, name+"=") })
		environ = append(environ, name+"="+value)
	}

	dialog := userDialogProgram(env)
	isNested := strings.Contains(dialog, askpassPathMarker) && env[socketEnvVar] != ""
	if isNested { // a proxy command runs this fleet, and the outer fleet answers
		return environ
	}

	set("SSH_ASKPASS", filepath.Dir(program)+askpassPathMarker+filepath.Base(program))
	set(socketEnvVar, socket)
	set(dialogEnvVar, dialog)
	if dialog == "" {
		set("SSH_ASKPASS_REQUIRE", "force")
	} else if env["SSH_ASKPASS_REQUIRE"] != "force" {
		needsDisplay = true // only a recent ssh takes WAYLAND_DISPLAY for a desktop
	}
	if needsDisplay && env["DISPLAY"] == "" {
		set("DISPLAY", "none")
	}
	return environ
}

// userDialogProgram returns the program with which ssh would ask without a terminal, or "".
func userDialogProgram(env map[string]string) string {
	require := strings.ToLower(env["SSH_ASKPASS_REQUIRE"])
	hasDesktop := env["DISPLAY"] != "" || env["WAYLAND_DISPLAY"] != ""
	needsMissingDesktop := require != "force" && !hasDesktop
	if require == "never" || needsMissingDesktop {
		return ""
	}

	programs := desktopDialogs
	if own := env["SSH_ASKPASS"]; own != "" {
		if !filepath.IsAbs(own) { // ssh finds it with the user's PATH and directory
			return own
		}
		programs = []string{own}
	}
	for _, path := range programs {
		if _, err := exec.LookPath(path); err == nil {
			return path
		}
	}
	return ""
}

// IsInvokedAsAskpass reports whether this process was started as the askpass program of ProxyEnviron.
func IsInvokedAsAskpass(args []string) bool {
	return len(args) > 0 && strings.Contains(args[0], askpassPathMarker) &&
		args[0] == os.Getenv("SSH_ASKPASS") && os.Getenv(socketEnvVar) != ""
}

// Main is the askpass program. It returns the exit code.
func Main(args []string) int {
	q := Question{Prompt: strings.Join(args[1:], " "), AskerPID: os.Getppid()}
	kind := os.Getenv("SSH_ASKPASS_PROMPT")

	if program := os.Getenv(dialogEnvVar); program != "" {
		dialog := dialogCommand(program, args[1:])
		if kind == "none" || kind == "confirm" || !q.IsFromServer() {
			// A failure sends nothing to a server. Become the dialog, because ssh closes a notice with a signal.
			syscall.Exec(dialog.Path, dialog.Args, dialog.Environ())
			return 1
		}
		if runDialogAndPrint(dialog) == nil {
			return 0
		}
	}

	switch kind {
	case "none": // a notice, such as "touch your key"
		return 0
	case "confirm": // ssh never asks for these permissions at a terminal either
		return 1
	}

	answer, err := askTTYOrSocket(q)
	if err == nil && answer.writeLine(os.Stdout) == nil {
		return 0
	}

	if q.IsFromServer() {
		killAsker(q.AskerPID)
	}
	return 1
}

// dialogCommand starts the program through a shell, because ssh also accepts a script without a #! line.
func dialogCommand(program string, args []string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", append([]string{"-c", `exec "$0" "$@"`, program}, args...)...)
	cmd.Env = append(os.Environ(), "SSH_ASKPASS="+program)
	cmd.Stdin = os.Stdin
	cmd.Stderr = os.Stderr
	return cmd
}

// runDialogAndPrint runs a dialog, and prints its answer only if it succeeds. The exit code does not tell a dialog that could
// not open from one that the user cancelled.
func runDialogAndPrint(dialog *exec.Cmd) error {
	out, err := dialog.StdoutPipe()
	if err != nil {
		return err
	}
	if err := dialog.Start(); err != nil {
		return err
	}

	answer, readErr := io.ReadAll(io.LimitReader(out, maxMessageBytes))
	defer clear(answer)
	out.Close()
	if err := errors.Join(readErr, dialog.Wait()); err != nil {
		return err
	}

	_, err = os.Stdout.Write(answer)
	return err
}

func askTTYOrSocket(q Question) (Answer, error) {
	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return AskOverSocket(context.Background(), os.Getenv(socketEnvVar), q)
	}
	defer tty.Close()

	// fleet gives a proxy command no terminal, so this one belongs to a wrapper such as sshpass, which awaits the prompt.
	state, err := term.MakeRaw(int(tty.Fd())) // before the prompt, so that a quick answer is not echoed
	if err != nil {
		return nil, err
	}
	defer term.Restore(int(tty.Fd()), state)

	io.WriteString(tty, q.Prompt)
	defer io.WriteString(tty, "\r\n")
	var answer Answer
	for key := make([]byte, 1); len(answer) < maxMessageBytes; answer = append(answer, key[0]) {
		if _, err := tty.Read(key); err != nil || key[0] == '\r' || key[0] == '\n' {
			return answer, err
		}
	}
	return nil, io.ErrShortBuffer
}

// killAsker kills the parent process. If ssh has exited, the parent is a service manager instead, which is in
// another process group.
func killAsker(pid int) {
	group, err := syscall.Getpgid(pid)
	isParent := pid > 1 && pid == os.Getppid()
	sharesProcessGroup := err == nil && group == syscall.Getpgrp()
	if isParent && sharesProcessGroup {
		syscall.Kill(pid, syscall.SIGKILL)
	}
}
