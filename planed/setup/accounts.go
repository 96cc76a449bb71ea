package setup

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
)

// partTimeout allows for a large depot on a slow disk.
const partTimeout = 6 * time.Hour

var programInUnit = regexp.MustCompile(`path=(\S+)`)

// programPath returns the path of the unit's program.
func (u unit) programPath(ctx context.Context) string {
	if found := programInUnit.FindStringSubmatch(u.property(ctx, "ExecStart")); found != nil && filepath.Base(found[1]) == string(u) {
		return found[1]
	}
	if exists(u.localProgramPath()) { // the unit starts a wrapper
		return u.localProgramPath()
	}
	return "/usr/bin/" + string(u)
}

// commandAs returns a command that runs under an account, with nothing of root's environment or terminal.
func commandAs(ctx context.Context, account *syscall.Credential, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: account, Setsid: true}
	cmd.WaitDelay = connectTimeout
	return cmd
}

// ownerOf returns the account that owns a file.
func ownerOf(info os.FileInfo) *syscall.Credential {
	st := info.Sys().(*syscall.Stat_t)
	return &syscall.Credential{Uid: st.Uid, Gid: st.Gid}
}

// withDepotdCommand gives use() a command of depotd, under the account that owns the depot's directory. systemd hides that
// directory from its owner outside of the service, so the command gets it as an open file.
func withDepotdCommand(ctx context.Context, verb string, use func(*exec.Cmd) error) error {
	dir, err := os.Open(depotDir)
	if err != nil {
		return err
	}
	defer dir.Close()

	info, err := dir.Stat()
	if err != nil {
		return err
	}

	cmd := commandAs(ctx, ownerOf(info), depotUnit.programPath(ctx), verb, "/proc/self/fd/3")
	cmd.ExtraFiles = []*os.File{dir}
	return use(cmd)
}

// runAndRead runs a command, and gives its output to read().
func runAndRead(cmd *exec.Cmd, read func(io.Reader) error) error {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}

	if err := cmd.Start(); err != nil {
		return err
	}

	readErr := read(stdout)
	if readErr != nil {
		cmd.Process.Kill()
	}

	err = cmd.Wait()
	wasOnlyKilled := readErr != nil && stderr.Len() == 0
	if err != nil && !wasOnlyKilled {
		return childError(err, stderr.String())
	}

	return readErr
}

// runWithInput runs a command with the input that write() provides, and returns its output.
func runWithInput(cmd *exec.Cmd, write func(io.Writer) error) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}

	if err := cmd.Start(); err != nil {
		return nil, err
	}

	writeErr := write(stdin)
	stdin.Close()
	if err := cmd.Wait(); err != nil {
		return nil, childError(err, stderr.String())
	}

	return stdout.Bytes(), writeErr
}

// childError passes on the message and the hint of planed or depotd.
func childError(err error, stderr string) error {
	message, hint, _ := strings.Cut(strings.TrimSpace(stderr), "\nhint: ")
	if message == "" {
		return err
	}
	return fault.New(fault.Failure, fault.CodeFailure, "%s", strings.TrimPrefix(message, "planed: ")).WithHint("%s", hint)
}
