package shutdown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// rebootTimeout limits sudo, which may ask a directory service, and the program that requests the reboot.
const rebootTimeout = 30 * time.Second

// rebootProgram returns the path of reboot(8), which is often not in the PATH of an ordinary account.
func rebootProgram() (string, error) {
	if path, err := exec.LookPath("/sbin/reboot"); err == nil {
		return path, nil
	}
	return exec.LookPath("reboot")
}

// CanReboot returns an error unless this account is root, or may run reboot(8) with sudo and without a password.
func CanReboot(ctx context.Context) error {
	program, err := rebootProgram()
	if err != nil || os.Geteuid() == 0 {
		return err
	}
	if _, err := run(ctx, "sudo", "-n", "-l", program); err != nil {
		return err
	}
	// That test also passes for a rule that needs a password, as long as any other rule needs none.
	rules, _ := run(ctx, "sudo", "-n", "-l")
	if rebootsWithoutPassword(rules) {
		return nil
	}
	_, err = run(ctx, "sudo", "-n", "true")
	return err
}

// rebootsWithoutPassword reports whether the output of sudo -l names reboot(8) after the tag NOPASSWD.
func rebootsWithoutPassword(rules string) bool {
	for _, rule := range strings.Split(rules, "(") { // each rule begins with the account to run as, and can have several lines
		_, free, _ := strings.Cut(rule, "NOPASSWD:")
		free, _, _ = strings.Cut(free, " PASSWD:")
		if strings.Contains(free, "/reboot") {
			return true
		}
	}
	return false
}

// Reboot requests a reboot. It usually returns before the machine is down.
func Reboot(ctx context.Context) error {
	program, err := rebootProgram()
	if err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		_, err = run(ctx, program)
	} else {
		_, err = run(ctx, "sudo", "-n", program)
	}
	return err
}

// run returns what a program prints. Its error includes that text.
func run(ctx context.Context, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, rebootTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if _, exited := errors.AsType[*exec.ExitError](err); exited {
		err = fmt.Errorf("%s: %w: %.200s", strings.Join(argv, " "), err, text)
	}
	return text, err
}
