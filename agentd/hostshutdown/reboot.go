package hostshutdown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// rebootTimeout limits sudo, which may ask a directory service, and the program that requests the reboot.
const rebootTimeout = 30 * time.Second

// openRCShutdown takes the place of reboot(8) on a system whose first process is openrc-init.
const openRCShutdown = "openrc-shutdown"

// rebootProgram returns the path of reboot(8), which is often not in the PATH of an ordinary account, or of openRCShutdown.
func rebootProgram() (string, error) {
	for _, name := range []string{"/sbin/reboot", "reboot", "/sbin/" + openRCShutdown} {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", errors.New("the reboot command was not found on this machine")
}

// CheckCanReboot returns an error unless this account is root, or may run reboot(8) with sudo and without a password.
func CheckCanReboot(ctx context.Context) error {
	program, err := rebootProgram()
	if err != nil || os.Geteuid() == 0 {
		return err
	}

	if _, err := run(ctx, "sudo", "-n", "-l", program); err != nil {
		return err
	}

	// That test also passes for a rule that needs a password, as long as any other rule needs none.
	rules, _ := run(ctx, "sudo", "-n", "-l")
	if sudoAllowsWithoutPassword(rules, filepath.Base(program)) {
		return nil
	}

	_, err = run(ctx, "sudo", "-n", "true")
	return err
}

// sudoAllowsWithoutPassword reports whether the output of sudo -l names a program after the tag NOPASSWD.
func sudoAllowsWithoutPassword(rules, name string) bool {
	for rule := range strings.SplitSeq(rules, "(") { // each rule begins with the account to run as, and can have several lines
		_, free, _ := strings.Cut(rule, "NOPASSWD:")
		free, _, _ = strings.Cut(free, " PASSWD:")
		if strings.Contains(free, "/"+name) {
			return true
		}
	}
	return false
}

// Reboot requests a reboot. It usually returns before the machine is down. From version 257 on, systemd refuses even root
// while there are inhibitors (see DescribeInhibitors), unless `despiteInhibitors` is set.
func Reboot(ctx context.Context, despiteInhibitors bool) error {
	program, err := rebootProgram()
	if err != nil {
		return err
	}
	if filepath.Base(program) == openRCShutdown {
		return runAsRoot(ctx, program, "--reboot", "now")
	}

	err = runAsRoot(ctx, program)
	if err != nil && despiteInhibitors { // reboot(8) has no such option
		if again := runAsRoot(ctx, "systemctl", "reboot", "--ignore-inhibitors"); again != nil {
			return fmt.Errorf("%w; %w", err, again)
		}
		return nil
	}

	return err
}

func runAsRoot(ctx context.Context, argv ...string) error {
	if os.Geteuid() != 0 {
		argv = append([]string{"sudo", "-n"}, argv...)
	}
	_, err := run(ctx, argv...)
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
