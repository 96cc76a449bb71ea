package lock

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// lockAs runs the lock script in a new shell and returns its exit status.
func lockAs(t *testing.T, dir string) int {
	t.Helper()
	out, err := exec.Command("sh", "-c", Script, "sh", dir).CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	if err != nil || len(out) > 0 {
		t.Fatalf("the lock script failed (%v) or printed %q", err, out)
	}
	return 0
}

func TestLockIsHeldWhileShellLives(t *testing.T) {
	dir := t.TempDir()
	shell := exec.Command("sh", "-c", "("+Script+"\n); echo $?; read -r end", "sh", dir)
	stdin, err := shell.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	stdout, err := shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	stderr, err := shell.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	if said, err := bufio.NewReader(stdout).ReadString('\n'); said != "0\n" {
		t.Fatalf("the first shell printed %q (%v), want exit status 0", said, err)
	}
	if code := lockAs(t, dir); code != 90 {
		t.Errorf("a second shell got %d while the first lives; want 90", code)
	}

	// The first shell ends and stays a zombie until RetryWhileHeld, as in a container whose
	// process 1 does not reap.
	stdin.Close()
	if _, err := io.Copy(io.Discard, stdout); err != nil {
		t.Fatal(err)
	}

	if sent, _ := io.ReadAll(stderr); runtime.GOOS == "linux" && string(sent) != "\n" {
		t.Errorf("the holder's sshd got %q to send, so it would not notice a dead connection", sent)
	}

	zombie(t, shell.Process.Pid)
	if code := lockAs(t, dir); code != 0 {
		t.Errorf("taking the lock of a zombie: exit status %d, want 0", code)
	}

	if err := shell.Wait(); err != nil && !strings.Contains(err.Error(), "exit status") {
		t.Errorf("waiting for the shell: got %v, want an exit status", err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "install.lock.*")); len(left) > 0 {
		t.Errorf("files left: %q", left)
	}
}

func TestOneShellTakesLockOfDeadShell(t *testing.T) { // R6
	for range 10 {
		dir := t.TempDir()
		for name, dead := range map[string]string{"": "999999 a-boot 1", ".after.999999.a-boot.1": "999998 a-boot 2"} {
			if err := os.WriteFile(filepath.Join(dir, "install.lock"+name), []byte(dead+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		var said []*bufio.Reader
		for range 4 {
			shell := exec.Command("sh", "-c", "("+Script+"\n); echo $?; read -r end", "sh", dir)
			stdin, err := shell.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}

			stdout, err := shell.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}

			if err := shell.Start(); err != nil {
				t.Fatal(err)
			}
			defer shell.Wait()
			defer stdin.Close()
			said = append(said, bufio.NewReader(stdout))
		}

		have := 0
		for _, r := range said {
			switch code, err := r.ReadString('\n'); code {
			case "0\n":
				have++
			case "90\n":
			default:
				t.Errorf("a shell got %q, %v", code, err)
			}
		}

		if have != 1 {
			t.Fatalf("%d shells have the lock at once", have)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, "install.lock.*")); len(left) > 0 {
			t.Errorf("files left: %q", left)
		}
	}
}

func TestLockWithReusedPIDIsFree(t *testing.T) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		t.Skip("no /proc here: ", err)
	}

	for _, c := range []struct {
		name, line string
		want       int
	}{
		{"another process has the PID", "1 " + strings.TrimSpace(string(boot)) + " 99999999999", 0},
		{"from before a reboot", "1 00000000-0000-0000-0000-000000000000 1", 0},
		{"empty lock", "", 0},
		{"from an old version, without a start time", "1 " + strings.TrimSpace(string(boot)), 90},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "install.lock"), []byte(c.line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if code := lockAs(t, dir); code != c.want {
			t.Errorf("%s: %d; want %d", c.name, code, c.want)
		}
	}
}

// zombie waits until the process has ended and is a zombie, because its parent has not reaped
// it.
func zombie(t *testing.T, pid int) {
	t.Helper()
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Skip("no /proc here: ", err)
	}

	for end := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			t.Fatal(err)
		}
		if _, state, _ := strings.Cut(string(stat), ") "); strings.HasPrefix(state, "Z") {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("process %d did not end: %s", pid, stat)
		}
	}
}
