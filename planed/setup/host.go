package setup

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/ca"
)

const (
	programTimeout = 3 * time.Minute
	startTimeout   = time.Minute
	connectTimeout = 5 * time.Second
	maxFileSize    = 1 << 20
)

// unit is the name of a service of systemd.
type unit string

const (
	planeUnit unit = "planed"
	depotUnit unit = "depotd"
	nginxUnit unit = "nginx"
)

// property returns "" if systemd does not answer.
func (u unit) property(ctx context.Context, name string) string {
	value, _ := runProgram(ctx, "systemctl", "show", "--value", "--property", name, string(u))
	return value
}

func (u unit) isActive(ctx context.Context) bool {
	state := u.property(ctx, "ActiveState")
	return state == "active" || state == "reloading" || state == "refreshing"
}

// textWithDropIns returns the unit's file and its drop-ins. It has the credentials, which property cannot print.
func (u unit) textWithDropIns(ctx context.Context) (string, error) {
	return runProgram(ctx, "systemctl", "cat", string(u))
}

// systemctl runs a verb of systemctl.
func (u unit) systemctl(ctx context.Context, verb string) error {
	if _, err := runProgram(ctx, "systemctl", verb, string(u)); err != nil {
		return u.wrapFailure(err)
	}
	return nil
}

// enableAndStart enables the unit and starts it. It returns false if the unit was running.
func (u unit) enableAndStart(ctx context.Context) (started bool, err error) {
	if err := u.systemctl(ctx, "enable"); err != nil || u.isActive(ctx) {
		return false, err
	}
	u.systemctl(ctx, "reset-failed") // this ends the limit on starts, and fails for a unit that never ran
	return true, u.systemctl(ctx, "restart")
}

// stopAndWriteIfChanged writes a file with settings of the unit. It stops the unit before a change, so that a unit which
// runs has read the file, also after an interruption.
func (u unit) stopAndWriteIfChanged(ctx context.Context, path, text string) error {
	if old, err := readFileOrEmpty(path); err != nil || old == text {
		return err
	}
	if err := u.systemctl(ctx, "stop"); err != nil {
		return err
	}
	if err := writeOrRemoveFile(path, text); err != nil {
		return err
	}
	return reloadUnits(ctx)
}

func reloadUnits(ctx context.Context) error {
	_, err := runProgram(ctx, "systemctl", "daemon-reload")
	return err
}

func (u unit) wrapFailure(err error) error {
	return fault.New(fault.Failure, fault.CodeFailure, "%s is not working: %w", u, err).
		WithHint("to see why, run: journalctl -u %s -n 20\nthen run planed setup again", u)
}

// runProgram returns the standard output of a program. Its error has what the program printed on standard error.
//
// An interrupt does not stop the program. systemd would finish a killed systemctl's job anyway, and a failed query would make a
// running service look stopped.
func runProgram(ctx context.Context, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), programTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // out of reach of the terminal's signals
	return commandOutput(cmd)
}

func commandOutput(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", command.Quote(cmd.Args...), err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return strings.TrimSpace(string(out)), nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// readFileOrEmpty returns "" for a file that does not exist.
func readFileOrEmpty(path string) (string, error) {
	text, err := textfile.ReadDecoded(path, maxFileSize)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// writeOrRemoveFile writes a file that everybody may read, or removes it if the text is empty.
func writeOrRemoveFile(path, text string) error {
	if text == "" {
		return durable.Remove(path)
	}
	return writePublicFile(path, []byte(text), 0o644)
}

func writePublicFile(path string, content []byte, mode fs.FileMode) error {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := durable.WriteFile(path, content, mode); err != nil {
		return err
	}
	restoreSELinuxLabel(path)
	return os.Chmod(path, mode) // whatever the umask is
}

func makeDir(dir string) error {
	if exists(dir) {
		return nil
	}
	if err := makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	restoreSELinuxLabel(dir)
	return os.Chmod(dir, 0o755)
}

// tryListen returns an error if a server could not listen on the address.
func tryListen(addr string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	return listener.Close()
}

// checkServerPin returns an error unless the server at an address presents a certificate with this pin for the URL's host. It
// sends no request. A plane presents its root.
func checkServerPin(ctx context.Context, addr, url, pin string, moreProtocols ...string) error {
	raw, err := dialer.FromContextOr(&net.Dialer{Timeout: connectTimeout})(ctx, "tcp", addr)
	if err != nil {
		return err
	}

	protocols := append([]string{alpn.HTTP, alpn.User, cahint.Any}, moreProtocols...)
	conn := tls.Client(raw, &tls.Config{ServerName: hostOf(url), InsecureSkipVerify: true, NextProtos: protocols})
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}

	for _, certificate := range conn.ConnectionState().PeerCertificates {
		if ca.Pin(certificate) == pin {
			return nil
		}
	}
	return errors.New("a different server responds at that address")
}

// retryUntilStartTimeout calls try() until it succeeds, and otherwise returns its last error after startTimeout.
func retryUntilStartTimeout(ctx context.Context, try func() error) error {
	deadline := time.Now().Add(startTimeout)
	for {
		err := try()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func isSELinuxEnforcing() bool {
	mode, _ := os.ReadFile("/sys/fs/selinux/enforce")
	return strings.TrimSpace(string(mode)) == "1"
}

// restoreSELinuxLabel gives a file the SELinux label that the policy lists for its path. A new file only inherits its
// directory's label, with which systemd may not load a unit or start a program.
func restoreSELinuxLabel(path string) {
	if exists("/sys/fs/selinux/enforce") {
		runProgram(context.Background(), "restorecon", path) // if this fails, the service's own error explains the problem
	}
}
