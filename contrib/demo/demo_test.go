//go:build integration

package demo

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
)

// TestSmokeDemo runs the real programs from the install to the uninstall. It uses a temporary home directory and a
// crontab of its own, so that it leaves the account as it is.
func TestSmokeDemo(t *testing.T) {
	bin, err := programs.Made()
	if err != nil {
		t.Fatal(err)
	}

	tools := t.TempDir()
	if out, err := exec.Command("go", "build", "-o", tools, "./terminal", "../test/lab/cmd/loopback").CombinedOutput(); err != nil {
		t.Fatalf("go failed: %v, output %s", err, out)
	}

	env := []string{"SCOPE=user", "FLEET_BIN=" + bin, "DEMO_TOOLS=" + tools}
	t.Run("over SSH", func(t *testing.T) {
		if _, err := loopback.FindSSHD(); err != nil {
			t.Skip(err)
		}
		t.Parallel()
		runDemo(t, "$ fleet install ", env)
	})

	t.Run("without sshd", func(t *testing.T) {
		t.Parallel()
		runDemo(t, "$ sh join-box.sh", append(slices.Clone(env), "DEMO_SSHD=no"))
	})
}

// runDemo runs the script, which must add its machine with the given command, and leave no agent behind.
func runDemo(t *testing.T, adds string, env []string) {
	home, err := os.MkdirTemp("", "h") // short, because it holds sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(home) })
	os.Mkdir(home+"/bin", 0o700) // the next line reports a failure
	if err := programs.WriteExecutable(home+"/bin/crontab", []byte(crontab)); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "./demo.sh")
	cmd.Env = slices.Concat(os.Environ(), env, []string{"DEMO_HOME=" + home, "DEMO_PORT=" + reservePort(t), "DEMO_DEPOT_PORT=" + reservePort(t)})
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // the script cleans up
	cmd.WaitDelay = time.Minute
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), adds) || !strings.Contains(string(out), "$ fleet audit verify") {
		t.Fatalf(`the command: got error %v, output %s; want output containing %q and "$ fleet audit verify", and no error`, err, out, adds)
	}
	if left, _ := filepath.Glob(home + "/.local/share/fleet-agent/*/current"); left != nil {
		t.Errorf("the demo left its agent installed: %s", out)
	}
}

func reservePort(t *testing.T) string {
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	_, number, _ := net.SplitHostPort(addr)
	return number
}

const crontab = `#!/bin/sh
touch "$0.txt"
case $1 in
-l) cat "$0.txt" ;;
-r) rm "$0.txt" ;;
*) cat "$@" >"$0.txt" ;;
esac
`
