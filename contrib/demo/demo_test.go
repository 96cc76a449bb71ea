//go:build integration

package demo

import (
	"context"
	"net"
	"os"
	"os/exec"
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
	if _, err := loopback.FindSSHD(); err != nil {
		t.Skip(err)
	}
	bin, err := programs.Made()
	if err != nil {
		t.Fatal(err)
	}
	tools := t.TempDir()
	if out, err := exec.Command("go", "build", "-o", tools, "./terminal", "../test/lab/cmd/loopback").CombinedOutput(); err != nil {
		t.Fatalf("go failed: %v, output %s", err, out)
	}
	home, err := os.MkdirTemp("", "h") // short, because it holds sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(home) })
	os.Mkdir(home+"/bin", 0o700) // the next line reports a failure
	if err := programs.WriteExecutable(home+"/bin/crontab", []byte(crontab)); err != nil {
		t.Fatal(err)
	}
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	_, planePort, _ := net.SplitHostPort(addr)

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "./demo.sh")
	cmd.Env = append(os.Environ(), "SCOPE=user", "FLEET_BIN="+bin, "DEMO_TOOLS="+tools, "DEMO_HOME="+home, "DEMO_PORT="+planePort)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // the script cleans up
	cmd.WaitDelay = time.Minute
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "$ fleet audit verify") {
		t.Fatalf(`the command: got error %v, output %s; want output containing "$ fleet audit verify" and no error`, err, out)
	}
}

const crontab = `#!/bin/sh
touch "$0.txt"
case $1 in
-l) cat "$0.txt" ;;
-r) rm "$0.txt" ;;
*) cat "$@" >"$0.txt" ;;
esac
`
